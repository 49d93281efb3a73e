# The libraries of load.py.
FROM debian-packages busybox python3 python3-pika python3-psycopg2 python3-pymysql python3-redis
USER nobody
