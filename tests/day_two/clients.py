"""Clients that write all the time, and remember what the cluster has acknowledged."""

import base64
import http.client
import itertools
import json
import re
import ssl
import threading

from machine import wait_for

WRITERS = 2
# Seconds between two writes of one client, and until it gives up a request.
PAUSE = 0.1
TIMEOUT = 5
COLLECTION = "/api/v1/namespaces/default/configmaps"


class Clients:
    """`machines` is the list of the present servers; the clients follow its changes."""

    def __init__(self, machines, work):
        self.machines, self.work = machines, work
        self.acknowledged = []
        self.failures = []
        self.stopped = threading.Event()
        for number in range(WRITERS):
            threading.Thread(target=self.write, args=[number], daemon=True).start()

    def connect(self, machine, user):
        """Uses the present credentials of a machine, because they change with the certificate authority."""
        kubeconfig = (machine.data_dir / "admin.kubeconfig").read_text()

        def pem(key):
            return base64.b64decode(re.search(key + r"""-data"?: *["']?([A-Za-z0-9+/=]+)""", kubeconfig)[1]).decode()

        identity = self.work / f"client-{user}.pem"
        identity.write_text(pem("client-certificate") + pem("client-key"))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=pem("certificate-authority"))
        context.load_cert_chain(identity)
        return http.client.HTTPSConnection(machine.address, 6443, timeout=TIMEOUT, context=context)

    def write(self, number):
        connection, server = None, number
        for count in itertools.count():
            if self.stopped.wait(PAUSE):
                return
            name = f"write-{number}-{count}"
            body = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
            try:
                machines = list(self.machines)
                connection = connection or self.connect(machines[server % len(machines)], number)
                connection.request("POST", COLLECTION, body, {"Content-Type": "application/json"})
                response = connection.getresponse()
                said = response.read()
                if response.status != 201:
                    raise OSError(said)
                self.acknowledged.append(name)
            except (OSError, http.client.HTTPException) as error:
                self.failures.append(f"{name}: {error}")
                connection, server = None, server + 1

    def await_progress(self):
        before = len(self.acknowledged)
        wait_for("more acknowledged writes", lambda: len(self.acknowledged) >= before + 10)

    def forget(self, names):
        """Stops expecting these writes, because they are newer than a restored backup."""
        for name in names:
            self.acknowledged.remove(name)

    def lost(self, machine):
        """Returns the acknowledged writes that the server of a machine lacks."""
        expected = set(self.acknowledged)
        listed = wait_for("a list", lambda: machine.json(f"get configmaps -n default --server {machine.address}:6443"))
        return sorted(expected - {item["metadata"]["name"] for item in listed["items"]})
