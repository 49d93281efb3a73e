import { expect, test } from 'vitest';
import type { ApiObject, Target } from '../api/objects';
import { forwards } from './forward';

function commands(kind: string, name: string, spec: object) {
  const target = { kind: { kind }, namespace: 'shop', name } as Target;
  return forwards(target, { spec } as unknown as ApiObject).map(({ command }) => command);
}

test('each TCP port has a command that needs no root', () => {
  const ports = [{ port: 80 }, { port: 53, protocol: 'UDP' }];
  expect(commands('Service', 'web', { ports })).toEqual(['trireme port-forward -n shop service/web 8080:80']);
  const template = { spec: { containers: [{ ports: [{ containerPort: 5432 }] }, {}] } };
  expect(commands('StatefulSet', 'db', { template })).toEqual([
    'trireme port-forward -n shop statefulset/db 5432:5432',
  ]);
});

test('a name cannot add a command', () => {
  expect(commands('Pod', "a'; id", {})).toEqual([`trireme port-forward -n shop 'pod/a'\\''; id' 8080:PORT`]);
});
