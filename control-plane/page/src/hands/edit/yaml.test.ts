import { expect, test } from 'vitest';
import { problems, snapshot, withVersion } from './yaml';

const TEXT = `metadata:
  annotations:
    a.b/note: |
      status:
      - resourceVersion: 1
  name: web
spec:
  containers:
  - args:
    - 'a: b'
    name: first
  - name: second
    ports:
      - containerPort: 0
`;

test('a snapshot leaves out what changes by itself, and no text that looks like it', () => {
  const changing = '  managedFields:\n  - manager: a\n  name: web\n  resourceVersion: "42"';
  const yaml = `${TEXT.replace('  name: web', changing)}status:\n  phase: x\n`;
  expect(snapshot(yaml, true)).toEqual({ text: TEXT, resourceVersion: '42' });
  expect(snapshot(yaml, false).text).toContain('phase: x');
});

test('a write always names its revision', () => {
  expect(withVersion('metadata:\n    name: a', '7')).toBe('metadata:\n    resourceVersion: "7"\n    name: a');
  expect(() => withVersion('metadata: {name: a}', '7')).toThrow('metadata:');
});

test.each([
  ['spec.containers[1].ports[0].containerPort', 13],
  ['spec.containers[0].image', 8],
  ['spec.containers[0].name', 10],
  ['metadata.annotations[a.b/note]', 2],
  ['nothing', undefined],
])('the field %s is in line %s', (field, line) => {
  expect(problems(TEXT, '', { details: { causes: [{ field, message: 'bad' }] } })).toEqual([
    { message: `${field}: bad`, line },
  ]);
});

test.each([
  ['strict decoding error: unknown field "metadata.name", unknown field "spec.containers"', [5, 7]],
  ['X cannot be handled as a Pod: spec.containers[1].name: invalid type at line 1 column 9', [11]],
  ['yaml: line 8, column 2 (document 1): bad', [6]],
  ['forbidden', [undefined]],
])('the message %s leads to %s', (message, lines) => {
  expect(problems(TEXT, message).map(({ line }) => line)).toEqual(lines);
});
