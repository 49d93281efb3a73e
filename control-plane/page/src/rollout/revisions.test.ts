import { expect, test } from 'vitest';
import type { ApiObject } from '../api/objects';
import { goBackPatch, revisionOf, revisions } from './revisions';

const REVISION = 'deployment.kubernetes.io/revision';
const CAUSE = 'kubernetes.io/change-cause';
const template = (labels: object) => ({ metadata: { labels }, spec: { containers: [{ image: 'web:1' }] } });
const holder = (name: string, owner: string, annotations: object, fields: object) =>
  ({ metadata: { name, annotations, ownerReferences: [{ uid: owner, controller: true }] }, ...fields }) as ApiObject;
const set = (hash: string, number: number, owner = 'u') =>
  holder(
    `web-${hash}`,
    owner,
    { [REVISION]: `${number}`, [CAUSE]: `v${number}` },
    { spec: { template: template({ app: 'web', 'pod-template-hash': hash }) } },
  );

const ALL = revisions('u', [set('aaa', 9), set('bbb', 10), set('ccc', 11, 'another')]);

test('revisions are those of the owner, the newest first', () => {
  expect(ALL.map(({ number }) => number)).toEqual([10, 9]);
  expect([revisionOf(ALL, 'aaa')?.number, revisionOf(ALL, '')]).toEqual([9, undefined]);
});

test('a Deployment goes back with the template and the annotations of the revision', () => {
  const live = {
    kind: 'Deployment',
    metadata: { uid: 'u', annotations: { [REVISION]: '10', [CAUSE]: 'v10', note: 'x' } },
  };
  expect(goBackPatch(live as unknown as ApiObject, ALL[1])).toEqual([
    { op: 'test', path: '/metadata/uid', value: 'u' },
    { op: 'add', path: '/spec/template', value: template({ app: 'web' }) },
    { op: 'add', path: '/metadata/annotations', value: { [REVISION]: '10', [CAUSE]: 'v9' } },
    { op: 'add', path: '/spec/paused', value: false },
  ]);
});

test('a StatefulSet goes back with the template alone', () => {
  const data = { spec: { template: { $patch: 'replace', ...template({ app: 'db' }) } } };
  const [revision] = revisions('u', [holder('db-x', 'u', {}, { revision: 3, data })]);
  const patch = goBackPatch({ kind: 'StatefulSet', metadata: { uid: 'u' } } as ApiObject, revision);
  expect([revision.number, ...patch.slice(1)]).toEqual([
    3,
    { op: 'add', path: '/spec/template', value: template({ app: 'db' }) },
  ]);
});
