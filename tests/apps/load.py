"""The clients of all applications. They run in a pod, and remember each acknowledged write.

No client repeats a request. The driver reads their counters by HTTP.
"""

import base64
import contextlib
import http.server
import itertools
import json
import os
import socket
import ssl
import threading
import time
import urllib.parse
import urllib.request

import pika
import psycopg2
import pymysql
import redis

PASSWORD = os.environ["PASSWORD"]
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
TIMEOUT_SECONDS = 5
# A CronJob that runs each minute has run within this time.
SITE_AGE_MAX_SECONDS = 120
JOB_TIMEOUT_SECONDS = 70

TLS = ssl.create_default_context(cafile=f"{ACCOUNT}/ca.crt")
OPENER = urllib.request.build_opener(urllib.request.HTTPSHandler(context=TLS))


def fetch(url, body=None, headers=None):
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json", **(headers or {})})
    with OPENER.open(request, timeout=TIMEOUT_SECONDS) as response:
        return response.read().decode()


def api(path, body=None):
    with open(f"{ACCOUNT}/token") as token:
        return fetch(f"https://kubernetes.default.svc{path}", body, {"Authorization": f"Bearer {token.read()}"})


class Client:
    """Sends requests to one application, one after the other."""

    # `replicated`: other pods serve while one is away. `failover`: they do after an election. `single`: none does.
    availability = "single"
    period_seconds = 1

    def request(self, key):
        """Sends one request. Returns the key of a write that the application must keep, or None."""
        raise NotImplementedError

    def stored(self):
        """Returns the keys that the application has."""
        return []

    def __init__(self):
        self.acknowledged = set()
        self.succeeded = self.failed = 0
        self.error = ""
        self.is_serving = False
        self.wake = threading.Event()
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        for number in itertools.count(1):
            try:
                key = self.request(str(number))
            except Exception as error:
                self.failed, self.is_serving, self.error = self.failed + 1, False, repr(error)
                print(time.strftime("%T"), type(self).__name__, self.error, flush=True)
            else:
                self.acknowledged |= {key} - {None}
                self.succeeded, self.is_serving = self.succeeded + 1, True
            self.wake.wait(self.period_seconds if self.is_serving else 1)
            self.wake.clear()

    def counters(self):
        names = ["availability", "succeeded", "failed", "error", "is_serving"]
        return {name: getattr(self, name) for name in names} | {"writes": len(self.acknowledged)}

    def problem(self):
        acknowledged = self.acknowledged.copy()
        try:
            lost = acknowledged - set(self.stored())
        except Exception as error:
            return f"cannot be read: {error!r}"
        return lost and f"lost {len(lost)} of {len(acknowledged)} writes, such as {min(lost)}"


class Page(Client):
    availability = "replicated"
    period_seconds = 0.3

    def __init__(self, url, text):
        self.url, self.text = url, text
        super().__init__()

    def request(self, key):
        page = fetch(self.url)
        assert self.text in page, page


class Memcached(Client):
    availability = "replicated"
    period_seconds = 0.3

    def request(self, key):
        with socket.create_connection(("memcached", 11211), TIMEOUT_SECONDS) as connection:
            connection.sendall(f"set last 0 0 {len(key)}\r\n{key}\r\n".encode())
            assert connection.recv(100) == b"STORED\r\n"


class Site(Client):
    def request(self, key):
        return fetch("http://site/").split()[-1]

    def stored(self):
        builds = fetch("http://site/").split()
        assert time.time() - int(builds[-1]) < SITE_AGE_MAX_SECONDS, "the CronJob does not run"
        return builds


class Sql(Client):
    has_table = False

    def execute(self, connection, statement):
        with contextlib.closing(connection), connection.cursor() as cursor:
            cursor.execute(statement)
            rows = cursor.fetchall() if cursor.description else []
            connection.commit()
            return [row[0] for row in rows]

    def request(self, key):
        if not self.has_table:
            self.execute(self.connect(self.writer), f"CREATE TABLE IF NOT EXISTS {self.table} (name text)")
            self.has_table = True
        self.execute(self.connect(self.writer), f"INSERT INTO {self.table} VALUES ('{key}')")
        return key

    def stored(self):
        return self.execute(self.connect(self.reader), f"SELECT name FROM {self.table}")


class Postgresql(Sql):
    table, writer, reader = "direct", "postgresql-0.postgresql", "postgresql-1.postgresql"
    period_seconds = 3

    def connect(self, host):
        timeouts = {"connect_timeout": TIMEOUT_SECONDS, "tcp_user_timeout": TIMEOUT_SECONDS * 1000, "keepalives_idle": 2}
        return psycopg2.connect(host=host, dbname="postgres", user="app", password=PASSWORD, **timeouts)


class Pgbouncer(Postgresql):
    table, writer, reader = "pooled", "pgbouncer", "pgbouncer"
    period_seconds = 1


class Mariadb(Sql):
    table, writer, reader = "writes", "mariadb", "mariadb"

    def connect(self, host):
        timeouts = {"connect_timeout": TIMEOUT_SECONDS, "read_timeout": TIMEOUT_SECONDS}
        return pymysql.connect(host=host, database="app", user="app", password=PASSWORD, **timeouts)


class Queue(Client):
    def connect(self):
        return redis.Redis("queue", password=PASSWORD, socket_timeout=TIMEOUT_SECONDS, decode_responses=True)

    def request(self, key):
        with self.connect() as server:
            server.sadd("writes", key)
        return key

    def stored(self):
        with self.connect() as server:
            return server.smembers("writes")


class Redis(Queue):
    availability = "failover"

    def connect(self):
        with redis.Redis("sentinel", 26379, socket_timeout=TIMEOUT_SECONDS, decode_responses=True) as sentinel:
            host, port = sentinel.execute_command("SENTINEL", "get-master-addr-by-name", "main")
        return redis.Redis(host, int(port), socket_timeout=TIMEOUT_SECONDS, decode_responses=True)

    def request(self, key):
        with self.connect() as server:
            _, replicas = server.pipeline(transaction=False).sadd("writes", key).wait(1, 3000).execute()
        assert replicas > 0, "no replica has the write"
        return key


class Rabbitmq(Client):
    channel = None

    def connect(self):
        url = f"amqp://app:{PASSWORD}@rabbitmq?heartbeat=10&blocked_connection_timeout={TIMEOUT_SECONDS}"
        return pika.BlockingConnection(pika.URLParameters(url))

    def request(self, key):
        if not (self.channel and self.channel.is_open):
            self.channel = self.connect().channel()
            self.channel.queue_declare("writes", durable=True)
            self.channel.confirm_delivery()
        self.channel.basic_publish("", "writes", key, pika.BasicProperties(delivery_mode=2), mandatory=True)
        return key

    def stored(self):
        # Messages that are not acknowledged return to the queue.
        with self.connect() as connection:
            channel = connection.channel()
            count = channel.queue_declare("writes", passive=True).method.message_count
            messages = itertools.islice(channel.consume("writes", inactivity_timeout=TIMEOUT_SECONDS), count)
            return [body.decode() for _, _, body in messages]


class Etcd(Client):
    availability = "failover"

    def request(self, key):
        fetch("http://etcd:2379/v3/kv/put", {"key": base64.b64encode(key.encode()).decode()})
        return key

    def stored(self):
        everything = json.loads(fetch("http://etcd:2379/v3/kv/range", {"key": "AA==", "range_end": "AA=="}))
        return [base64.b64decode(pair["key"]).decode() for pair in everything["kvs"]]


class Prometheus(Client):
    """Its writes are the times of its samples."""

    period_seconds = 3

    def query(self, text):
        return json.loads(fetch(f"http://prometheus:9090/api/v1/query?query={urllib.parse.quote(text)}"))["data"]["result"]

    def times(self, window):
        return [time for series in self.query(f"up[{window}]") for time, _ in series["values"]]

    def request(self, key):
        return max(self.times("30s"), default=None)

    def stored(self):
        targets = {row["metric"]["job"]: row["value"][1] for row in self.query("sum by (job) (up)")}
        assert targets == {"exporters": "3", "containers": "4"}, targets
        assert self.query('container_memory_working_set_bytes{container="prometheus"}'), "no metrics of containers"
        return self.times("15d")


class Web(Client):
    def __init__(self, host):
        self.host = host
        super().__init__()

    def request(self, key):
        fetch(f"http://{self.host}/jobs/{key}", {})
        return key

    def stored(self):
        # Time for the worker to take the last job.
        time.sleep(1)
        return json.loads(fetch(f"http://{self.host}/done"))


class Pipeline(Client):
    """Its writes are the runs that the last Job has printed."""

    period_seconds = 120
    runs = []

    def complete(self, step, key):
        batch, name = "/apis/batch/v1/namespaces/apps", f"{step}-{key}"
        spec = json.loads(api(f"{batch}/cronjobs/{step}"))["spec"]["jobTemplate"]["spec"]
        spec["template"]["spec"]["containers"][0]["env"] = [{"name": "RUN", "value": key}]
        api(f"{batch}/jobs", {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec})
        for _ in range(JOB_TIMEOUT_SECONDS):
            time.sleep(1)
            conditions = json.loads(api(f"{batch}/jobs/{name}"))["status"].get("conditions", [])
            if any(condition["type"] == "Complete" for condition in conditions):
                return name
            assert all(condition["type"] != "Failed" for condition in conditions), conditions
        raise TimeoutError(f"job {name} has not ended")

    def request(self, key):
        self.complete("map", key)
        pods, job = "/api/v1/namespaces/apps/pods", self.complete("reduce", key)
        found = json.loads(api(f"{pods}?labelSelector=job-name={job}&fieldSelector=status.phase=Succeeded"))
        self.runs = api(f"{pods}/{found['items'][0]['metadata']['name']}/log").split()
        return key

    def stored(self):
        return self.runs


class Api(Client):
    """Writes to the cluster itself, through the service `kubernetes`."""

    availability = "failover"
    period_seconds = 2
    path = "/api/v1/namespaces/apps/configmaps"

    def request(self, key):
        metadata = {"name": f"write-{key}", "labels": {"write": key}}
        api(self.path, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
        return key

    def stored(self):
        return [item["metadata"]["labels"]["write"] for item in json.loads(api(f"{self.path}?labelSelector=write"))["items"]]


MAKERS = {
    "apache": lambda: Page("http://apache/name", "apache-"),
    "api": Api,
    "etcd": Etcd,
    "express": lambda: Web("express"),
    "flask": lambda: Web("flask"),
    "haproxy": lambda: Page("http://haproxy/", "nginx"),
    "mariadb": Mariadb,
    "memcached": Memcached,
    "nginx": lambda: Page("http://nginx/", "nginx"),
    "node-exporter": lambda: Page("http://node-exporter:9100/", "Node Exporter"),
    "pgbouncer": Pgbouncer,
    "pipeline": Pipeline,
    "postgresql": Postgresql,
    "prometheus": Prometheus,
    "queue": Queue,
    "rabbitmq": Rabbitmq,
    "redis": Redis,
    "site": Site,
}
clients = {}


class Control(http.server.BaseHTTPRequestHandler):
    """Serves `/counters`, and `/start/NAME`, `/wake/NAME`, `/problem/NAME` and `/plant/NAME`."""

    def do_GET(self):
        answer = None
        match self.path.split("/")[1:]:
            case ["counters"]:
                answer = {name: client.counters() for name, client in clients.items()}
            case ["start", name]:
                clients[name] = MAKERS[name]()
            case ["wake", name]:
                clients[name].wake.set()
            case ["problem", name]:
                answer = clients[name].problem() or None
            case ["plant", name]:
                clients[name].acknowledged.add("planted")
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())


http.server.ThreadingHTTPServer(("", 8080), Control).serve_forever()
