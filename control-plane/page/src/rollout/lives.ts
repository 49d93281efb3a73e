// Follows the pods of a workload, and remembers those that are gone.

import { send } from '../api/http';
import { collectionPath, PODS, type ApiObject, type Target } from '../api/objects';
import { oncePerFrame, type Stop } from '../api/resume';
import { watch, watchEvents, type Watched } from '../api/watch';
import { eventTimeMs, readEvents } from '../object/events';
import { clock } from '../ui/clock.svelte';
import { bury, observe, type Life } from './timeline';

/** A workload with more pods shows their numbers only. */
export const PODS_FOLLOWED_MAX = 500;
/** Pods that were deleted this long before the tab was opened are read from the store's history. */
export const REPLAY_MS = 15 * 60_000;
const REPLAY_SECONDS_MAX = 3;
const GONE_KEPT_MAX = 1000;

export function followLives(target: Target, labelSelector: string, changed: (now: Watched<Life>) => void): Stop {
  const path = collectionPath(PODS, target.namespace);
  const lives = new Map<string, Life>();
  const abort = new AbortController();
  const { signal } = abort;

  const publish = oncePerFrame(() => {
    const gone = [...lives.values()].filter((life) => life.gone);
    for (const { uid } of gone.slice(0, -GONE_KEPT_MAX)) lives.delete(uid);
    if (!signal.aborted) changed({ items: [...lives.values()] });
  });

  const deleted = (pod: ApiObject, known = lives.get(pod.metadata.uid)) =>
    lives.set(pod.metadata.uid, bury(observe(known, pod), clock.nowMs, pod));

  function present(pods: ApiObject[]) {
    const uids = new Set(pods.map(({ metadata }) => metadata.uid));
    for (const pod of pods) lives.set(pod.metadata.uid, observe(lives.get(pod.metadata.uid), pod));
    // A new list after a break does not tell which pods went.
    for (const life of lives.values())
      if (!life.gone && !uids.has(life.uid)) lives.set(life.uid, bury(life, clock.nowMs));
    publish();
  }

  function listed({ items, error }: Watched<ApiObject>) {
    if (items) return present(items);
    // Pods that the caller may no longer see have not ended.
    abort.abort();
    changed({ error });
  }

  /** Watches from before the rollout. The workload's recent events tell the revision of the store at that time. */
  async function replay() {
    const recent = (await readEvents(target, signal)).filter((event) => eventTimeMs(event) > clock.nowMs - REPLAY_MS);
    if (!recent.length) return;
    const resourceVersion = Math.min(...recent.map(({ metadata }) => +metadata.resourceVersion));
    const query = { labelSelector, resourceVersion, watch: true, timeoutSeconds: REPLAY_SECONDS_MAX };
    const past = new Map<string, Life>();
    for await (const { type, object } of watchEvents(await send(path, { query, signal }))) {
      const { uid } = object.metadata;
      past.set(uid, observe(past.get(uid), object));
      if (type !== 'DELETED') continue;
      deleted(object, past.get(uid));
      publish();
    }
  }

  const stop = watch(path, { labelSelector, limit: 4 * PODS_FOLLOWED_MAX }, listed, {
    deleted,
  });
  // Without the history, the timeline has the present pods.
  replay().catch(() => {});
  return () => {
    abort.abort();
    stop();
  };
}
