// Objects and writes that keep the cluster busy.

import { connect } from 'node:http2';
import { json, members, trireme } from './cluster';

/** The image has only a shell. A plain process also finds the machine's programs, such as `top` and `vi`. */
export const SHELL_IMAGE = 'trireme.local/shell:1';
export const LOAD_NAMESPACE = 'batch';

const TICK_MS = 20;
const WRITES_IN_FLIGHT_MAX = 256;

export const namespace = (name: string) => ({ apiVersion: 'v1', kind: 'Namespace', metadata: { name } });

/** Spec of a pod that runs a shell script on the real node. */
export function script(text: string) {
  return {
    nodeSelector: { 'kubernetes.io/hostname': 'node-1' },
    terminationGracePeriodSeconds: 1,
    containers: [{ name: 'main', image: SHELL_IMAGE, command: ['/bin/sh', '-c', text] }],
  };
}

/** Spec of a pod on a hollow node. */
export function hollow(image: string, requests: Record<string, string> = { cpu: '100m', memory: '128Mi' }) {
  return {
    nodeSelector: { 'trireme.io/hollow': 'true' },
    containers: [{ name: 'main', image, ports: [{ name: 'http', containerPort: 8080 }], resources: { requests } }],
  };
}

export function deployment(namespace: string, name: string, replicas: number, spec: object) {
  const labels = { app: name };
  return {
    apiVersion: 'apps/v1',
    kind: 'Deployment',
    metadata: { namespace, name, labels },
    spec: { replicas, selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
  };
}

/** Four workloads of different sizes that have `pods` pods together, on nodes of which each runs 6 to 10. */
export function workloads(pods: number): object[] {
  const sizes = {
    indexer: [0.4, 100, 512],
    mailer: [0.3, 250, 256],
    reports: [0.2, 500, 2048],
    encoder: [0.1, 1000, 1024],
  };
  return Object.entries(sizes).map(([name, [share, cpu, memory]]) =>
    deployment(
      LOAD_NAMESPACE,
      name,
      Math.round(pods * share),
      hollow(`${name}:1`, { cpu: `${cpu}m`, memory: `${memory}Mi` }),
    ),
  );
}

/** Changes the pods of the load at a steady rate, until it is stopped. `written` counts the acknowledged writes. */
export async function churn(perSecond: number) {
  const { clusters, users } = await json('config view --raw --flatten');
  const pem = (data: string) => Buffer.from(data, 'base64');
  const [{ cluster }, { user }] = [clusters[0], users[0]];
  const tls = {
    ca: pem(cluster['certificate-authority-data']),
    cert: pem(user['client-certificate-data']),
    key: pem(user['client-key-data']),
  };
  const sessions = (await members()).map(({ address }) => connect(`https://${address}`, tls).on('error', () => {}));
  const pods = await podNames();
  const started = performance.now();
  let [sent, inFlight, written] = [0, 0, 0];
  const timer = setInterval(() => {
    for (const due = ((performance.now() - started) * perSecond) / 1000; sent < due; sent++) {
      const session = sessions[sent % sessions.length];
      if (inFlight === WRITES_IN_FLIGHT_MAX || session.destroyed || session.closed) continue;
      inFlight++;
      const path = `/api/v1/namespaces/${LOAD_NAMESPACE}/pods/${pods[sent % pods.length]}`;
      session
        .request({ ':method': 'PATCH', ':path': path, 'content-type': 'application/merge-patch+json' })
        .on('response', (headers) => (written += Number(headers[':status'] === 200)))
        .on('error', () => {})
        .on('close', () => inFlight--)
        .end(JSON.stringify({ metadata: { annotations: { write: `${started}/${sent}` } } }))
        .resume();
    }
  }, TICK_MS);
  function stop() {
    clearInterval(timer);
    sessions.forEach((session) => session.destroy());
  }
  return { written: () => written, stop };
}

async function podNames(): Promise<string[]> {
  return (await trireme(`get pods -n ${LOAD_NAMESPACE} -o name`)).replaceAll('pod/', '').split('\n');
}
