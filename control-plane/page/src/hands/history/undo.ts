// Writes an earlier state of an object like any other client, so permissions, admission and the audit log apply.

import { ApiError, FIELD_MANAGER, MERGE_PATCH, request, send } from '../../api/http';
import { collectionPath, objectPath, type Target } from '../../api/objects';
import { WRITE_ATTEMPTS_MAX } from '../limits';
import { chosen, isEqual, mergePatch, parse, restorable, type Json } from './rules';

const query = { fieldManager: FIELD_MANAGER };

/** Returns true if the cluster would delete a volume in the state `wanted`. */
function erasesData(seen: Json, wanted: Json) {
  if (wanted.kind !== 'PersistentVolume' || wanted.spec?.persistentVolumeReclaimPolicy !== 'Delete') return false;
  const claim = wanted.spec.claimRef?.uid;
  return Boolean(claim) && (claim !== seen.spec?.claimRef?.uid || seen.status?.phase !== 'Bound');
}

/** Changes an object from `seen` to `wanted`. Fails if a user has changed it meanwhile; a new status does not matter. */
export async function revert(target: Target, seen: Json, wanted: Json) {
  if (erasesData(seen, wanted)) {
    throw new Error(`${target.name} would lose its data: its policy was Delete, and that claim is gone.`);
  }
  const patch = mergePatch(chosen(seen), chosen(wanted));
  for (let attempt = 1; ; attempt++) {
    const live = parse(await (await send(objectPath(target))).text());
    if (live.metadata.uid !== seen.metadata.uid || !isEqual(chosen(live), chosen(seen))) {
      throw new Error(`${target.name} was changed meanwhile. Cancel, and look at its history again.`);
    }
    const body = { ...patch, metadata: { ...patch.metadata, resourceVersion: live.metadata.resourceVersion } };
    try {
      return await request(objectPath(target), { method: 'PATCH', contentType: MERGE_PATCH, body, query });
    } catch (error) {
      if (!(error instanceof ApiError && error.code === 409) || attempt === WRITE_ATTEMPTS_MAX) throw error;
    }
  }
}

/** Creates a deleted object again. It gets a new uid, and no owner. */
export async function restore({ kind, namespace }: Target, old: Json) {
  if (kind.kind === 'CertificateSigningRequest') {
    throw new Error('The request would be approved with your rights. Let its author create it again.');
  }
  return request(collectionPath(kind, namespace), { method: 'POST', body: restorable(old), query });
}
