// Commands that forward a local port to a pod, workload or service. Pure.

import type { ApiObject, Target } from '../api/objects';

/** Only root can listen below this port. */
const FIRST_FREE_PORT = 1024;
const LOCAL_PORT_OFFSET = 8000;

export interface Forward {
  /** Absent if the object declares no port. */
  port?: number;
  name: string;
  localPort: number;
  command: string;
}

/** Quotes a word for a shell. Users paste these commands. */
function quoted(word: string): string {
  return /^[\w./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/** Returns a command for each TCP port, or one with a placeholder. */
export function forwards({ kind, namespace, name }: Target, { spec }: ApiObject): Forward[] {
  const containers: ApiObject[] = (spec.template?.spec ?? spec).containers ?? [];
  const declared: ApiObject[] = spec.ports ?? containers.flatMap(({ ports }) => ports ?? []);
  const start = `trireme port-forward -n ${quoted(namespace)} ${quoted(`${kind.kind.toLowerCase()}/${name}`)}`;
  const found = declared
    .filter(({ protocol = 'TCP' }) => protocol === 'TCP')
    .map((one) => {
      const port = Number(one.port ?? one.containerPort);
      const localPort = port < FIRST_FREE_PORT ? port + LOCAL_PORT_OFFSET : port;
      return { port, name: one.name ?? '', localPort, command: `${start} ${localPort}:${port}` };
    });
  return found.length ? found : [{ name: '', localPort: 8080, command: `${start} 8080:PORT` }];
}
