import { expect, test } from 'vitest';
import examples from '../../../../../cli/runtime/testdata/undo.json';
import { changes, differences, type Version } from './changes';
import { decode, encode } from './grpc';
import { chosen, mergePatch, parse, restorable } from './rules';

test.each(examples)('the rules are those of the command line: $object.apiVersion $object.kind', (example) => {
  expect(chosen(example.object)).toStrictEqual(example.chosen);
  expect(restorable(example.object)).toStrictEqual(example.restored);
});

test('an undo keeps all digits of a large integer', () => {
  const [before, after] = ['9223372036854775807', '9223372036854775806'].map((max) =>
    chosen(parse(`{"metadata":{},"spec":{"max":${max}}}`)),
  );
  expect(JSON.stringify(mergePatch(after, before))).toBe('{"spec":{"max":9223372036854775807}}');
});

function version(revision: number, replicas: number, metadata = {}): Version {
  return { revision, isFirst: revision === 1, object: { metadata, spec: { replicas }, status: { revision } } };
}

test('only what users choose is a change', () => {
  const byController = { annotations: { 'deployment.kubernetes.io/revision': '2' }, finalizers: ['a'] };
  const ending = { deletionTimestamp: '2026-01-01T00:00:00Z' };
  const versions = [
    { revision: 7, isFirst: false },
    ...[version(6, 3, ending), version(5, 3, ending), version(4, 3, byController)],
    ...[version(3, 3), version(2, 1), version(1, 1)],
  ];
  const found = (some: Version[]) => changes(some).map(({ revision, action }) => `${revision} ${action}`);
  expect(found(versions)).toEqual(['5 deleted', '3 changed', '1 created']);
  expect(found(versions.slice(3, 5))).toEqual(['3 existed']);
});

test('the manager with a new time has made the change', () => {
  const [helm, kubectl] = [
    { manager: 'helm', time: '1' },
    { manager: 'kubectl', time: '2' },
  ];
  const versions = [version(3, 2, { managedFields: [helm, kubectl] }), version(2, 1, { managedFields: [helm] })];
  expect(changes(versions)[0]).toMatchObject(kubectl);
});

test('paths name fields and items, and secrets stay secret', () => {
  const secret = (text: string) => ({
    kind: 'Secret',
    metadata: { labels: { 'a.b': text } },
    data: { key: text },
    list: [{ name: 'web', text }],
  });
  expect(differences(secret('old'), secret('new'))).toEqual([
    { path: 'data.key', before: '(hidden)', after: '(hidden)' },
    { path: 'list[web].text', before: 'old', after: 'new' },
    { path: 'metadata.labels[a.b]', before: 'old', after: 'new' },
  ]);
});

test('a patch treats the names of a prototype as any other', () => {
  const patch = mergePatch(
    { constructor: 'a', same: [1], map: { b: 1, c: 2 } },
    JSON.parse('{"__proto__": "x", "same": [1], "map": {"b": 1}}'),
  );
  expect(JSON.stringify(patch)).toBe('{"__proto__":"x","constructor":null,"map":{"c":null}}');
});

test('protobuf has its documented bytes, and large revisions survive', () => {
  expect(encode({ 1: 150, 2: ['a', 'b'], 3: { 1: 1 } })).toEqual([8, 150, 1, 18, 1, 97, 18, 1, 98, 26, 2, 8, 1]);
  expect(decode(new Uint8Array(encode({ 2: 2 ** 40 + 1, 3: 'a' })))).toEqual({
    2: [2 ** 40 + 1],
    3: [new Uint8Array([97])],
  });
});
