# All applications in one image, so that they share their libraries.
FROM debian-packages busybox dash nginx haproxy apache2-bin lighttpd postgresql-15 pgbouncer mariadb-server-core \
    mariadb-client-core redis-server rabbitmq-server memcached etcd-server prometheus prometheus-node-exporter sqlite3 \
    gunicorn python3-flask python3-redis nodejs node-express node-redis
# The import compiles the modules, which spares each pod that time.
RUN /bin/busybox --install -s /usr/bin && python3 -c "import flask, gunicorn.app.wsgiapp, gunicorn.workers.sync, redis"
ENV PATH=/usr/lib/postgresql/15/bin:/usr/lib/rabbitmq/bin:/usr/sbin:/usr/bin NODE_PATH=/usr/share/nodejs LANG=C.UTF-8
# The user gets the id 999.
USER app
