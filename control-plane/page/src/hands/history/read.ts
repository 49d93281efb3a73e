// Reads the versions of an object and joins them with the audit records. Field numbers are those of `proto/trireme/`.

import type { Target } from '../../api/objects';
import { HISTORY_PAGES_MAX } from '../limits';
import { changes, type Version } from './changes';
import { call, decode } from './grpc';
import { parse } from './rules';

const ENCODING_JSON = 1;
const TYPE_ADDED = 1;
const WRITES = ['create', 'update', 'patch', 'delete'];
const REVISION_ANNOTATION = 'trireme.io/revision';

const json = (bytes?: Uint8Array) => bytes && parse(new TextDecoder().decode(bytes));

/** Reads versions, newest first, until they contain more than `wanted` changes or the store has no more. */
async function readPages({ kind, namespace, name }: Target, wanted: number, signal: AbortSignal) {
  const resource = { 1: kind.group, 2: kind.version, 3: kind.resource, 4: namespace, 5: name };
  const versions: Version[] = [];
  for (let pages = 0, start = 0; pages < HISTORY_PAGES_MAX; pages++) {
    const [page] = await call('Resources/History', { 1: resource, 2: ENCODING_JSON, 3: start }, signal);
    for (const { 1: type, 2: revision, 3: object } of (page[1] ?? []).map(decode)) {
      versions.push({ revision: revision![0], isFirst: type?.[0] === TYPE_ADDED, object: json(object?.[0]) });
    }
    start = page[2]?.[0];
    if (!start || changes(versions).length > wanted) break;
  }
  return versions;
}

/** Returns user and time of the object's writes by their revisions; none for a caller who is no administrator. */
async function readAudit({ namespace, name }: Target, signal: AbortSignal) {
  const messages = await call('Cluster/ReadAudit', { 2: WRITES, 4: namespace, 5: name }, signal).catch(() => []);
  const events = messages.flatMap((message) => message[1] ?? []).map((record) => json(decode(record)[3]?.[0])!);
  return new Map(
    events.map(({ annotations, user, impersonatedUser, stageTimestamp }) => [
      Number(annotations?.[REVISION_ANNOTATION]),
      { user: user.username + (impersonatedUser ? ` as ${impersonatedUser.username}` : ''), time: stageTimestamp },
    ]),
  );
}

export async function readVersions(target: Target, wanted: number, signal: AbortSignal): Promise<Version[]> {
  const versions = await readPages(target, wanted, signal);
  const audits = await readAudit(target, signal);
  return versions.map((version) => ({ ...version, audit: audits.get(version.revision) }));
}
