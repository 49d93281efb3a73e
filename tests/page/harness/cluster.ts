// A local cluster of real processes, used through the command line. All its state is on disk, so any worker can use it.

import { expect } from '@playwright/test';
import { execFile, spawn, type ChildProcess } from 'node:child_process';
import { existsSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { BASE_PORT, PATIENCE_MS, PROGRAM, RESULTS, SERVERS } from './settings';

const OUTPUT_MAX_BYTES = 256 << 20;

export const DATA = join(RESULTS, 'cluster');
const KUBECONFIG = join(DATA, 'admin.kubeconfig');
// The machine can have a server of its own, with a configuration file.
const env = { ...process.env, KUBECONFIG, TRIREME_CONFIG: '' };

/** Errors after which nothing was changed. A loaded machine or an election causes them. */
const UNCHANGED = /\[(UNREACHABLE|UNAVAILABLE)\]/;

/** Runs the command line as administrator, and returns its output. A string is split at its spaces. */
export async function trireme(line: string | string[], input = ''): Promise<string> {
  const words = typeof line === 'string' ? line.split(' ') : line;
  for (const deadline = Date.now() + PATIENCE_MS; ;) {
    try {
      return await runOnce(words, input);
    } catch (error) {
      if (!UNCHANGED.test(String(error)) || Date.now() > deadline) throw error;
    }
  }
}

function runOnce(words: string[], input: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = execFile(PROGRAM, words, { env, maxBuffer: OUTPUT_MAX_BYTES }, (error, output) =>
      error ? reject(error) : resolve(output.trim()),
    );
    child.stdin!.on('error', () => {}).end(input);
  });
}

export async function json(line: string): Promise<any> {
  return JSON.parse(await trireme(`${line} -o json`));
}

/** Applies YAML, or objects. */
export function apply(manifest: string | object[]): Promise<string> {
  const text = typeof manifest === 'string' ? manifest : manifest.map((one) => JSON.stringify(one)).join('\n---\n');
  return trireme('apply -f -', text);
}

/** Starts a command that does not end. `line` waits for its next line that matches. */
export function start(words: string[], more: Record<string, string> = {}) {
  const child: ChildProcess = spawn(PROGRAM, words, { env: { ...env, ...more }, stdio: ['ignore', 'pipe', 'inherit'] });
  const lines = createInterface({ input: child.stdout! })[Symbol.asyncIterator]();
  async function line(pattern: RegExp): Promise<string> {
    for (let next = await lines.next(); !next.done; next = await lines.next()) {
      const found = pattern.exec(next.value);
      if (found) return found[0];
    }
    throw new Error(`trireme ${words.join(' ')} ended before it printed ${pattern}`);
  }
  return { line, stop: () => child.kill(), ended: new Promise((done) => child.on('exit', done)) };
}

/** Starts all servers and the agent that do not run. The agent runs pods as plain processes. */
export async function up() {
  const place = ['--data-dir', DATA, '--base-port', `${BASE_PORT}`, '--image-dir', join(RESULTS, 'images')];
  await trireme([
    ...`up --detach --servers ${SERVERS} --agents 1 --runtime process --cluster-cidr 10.128.0.0/10`.split(' '),
    ...place,
  ]);
}

const HOLLOW_PIDS = join(RESULTS, 'hollow.pids');

/** Returns the processes of hollow nodes that still run. */
function hollowProcesses(): number[] {
  const pids = existsSync(HOLLOW_PIDS) ? readFileSync(HOLLOW_PIDS, 'utf8').split(' ').map(Number) : [];
  const runs = (pid: number) =>
    existsSync(`/proc/${pid}`) && readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes('hollow');
  return pids.filter(runs);
}

/** Adds nodes whose pods exist only in memory. They have the label `trireme.io/hollow=true`. */
export async function addHollowNodes(prefix: string, count: number, capacity = 'cpu=4,memory=16Gi,pods=110') {
  const servers = (await members()).map(({ address }) => address).join();
  const words = `bench hollow --nodes ${count} --join ${servers} --name-prefix ${prefix} --capacity ${capacity} --zones 3`;
  const log = openSync(join(RESULTS, `${prefix}.log`), 'w');
  const TRIREME_TOKEN = await trireme('token create --role node');
  const child = spawn(PROGRAM, words.split(' '), {
    env: { ...env, TRIREME_TOKEN },
    stdio: ['ignore', log, log],
    detached: true,
  });
  child.unref();
  writeFileSync(HOLLOW_PIDS, [...hollowProcesses(), child.pid].join(' '));
}

export const isRunning = () => hollowProcesses().length > 0;

export async function down() {
  for (const pid of hollowProcesses()) process.kill(pid, 'SIGKILL');
  if (existsSync(DATA)) await trireme(['down', '--data-dir', DATA, '--wipe']);
}

export async function members(): Promise<{ name: string; address: string; role: string }[]> {
  return (await json('cluster status')).members;
}

export function processId(name: string): number {
  return JSON.parse(readFileSync(join(DATA, 'run', `${name}.json`), 'utf8')).pid;
}

/** Kills the leader, and returns its name. {@link up} starts it again. */
export async function killLeader(): Promise<string> {
  const leader = (await members()).find(({ role }) => /leader/i.test(role));
  expect(leader, 'a leader').toBeDefined();
  process.kill(processId(leader!.name), 'SIGKILL');
  return leader!.name;
}

/** Returns the token of a service account that has a ClusterRole in one namespace, or in all if that is empty. */
export async function tokenFor(role: string, namespace = ''): Promise<string> {
  const name = `${role}-in-${namespace || 'cluster'}`;
  const account = { name, namespace: namespace || 'default' };
  const group = 'rbac.authorization.k8s.io';
  await apply([
    { apiVersion: 'v1', kind: 'ServiceAccount', metadata: account },
    {
      apiVersion: `${group}/v1`,
      kind: namespace ? 'RoleBinding' : 'ClusterRoleBinding',
      metadata: namespace ? { name, namespace } : { name },
      roleRef: { apiGroup: group, kind: 'ClusterRole', name: role },
      subjects: [{ kind: 'ServiceAccount', ...account }],
    },
  ]);
  return trireme(`create token ${name} -n ${account.namespace}`);
}
