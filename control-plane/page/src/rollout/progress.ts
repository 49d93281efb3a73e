// The state of a rollout, from the status of its workload. The rules are those of `trireme rollout status`.

import type { ApiObject } from '../api/objects';
import { count, number } from '../format';
import { condition } from '../object/health';
import type { Tone } from '../ui/tone';

export interface Counts {
  wanted: number;
  /** Pods of all revisions, without those that stop. */
  all: number;
  updated: number;
  available: number;
}

export interface Progress {
  state: 'Rolling out' | 'Complete' | 'Paused' | 'Stuck';
  tone: Tone;
  /** The next thing that the rollout waits for, or its result. */
  text: string;
}

export function counts({ kind, spec, status = {} }: ApiObject): Counts {
  const [wanted = 0, all = 0, updated = 0, available = 0] =
    kind === 'DaemonSet'
      ? [
          status.desiredNumberScheduled,
          status.currentNumberScheduled,
          status.updatedNumberScheduled,
          status.numberAvailable,
        ]
      : [spec.replicas ?? 1, status.replicas, status.updatedReplicas, status.availableReplicas];
  return { wanted, all, updated, available };
}

function waitsFor(object: ApiObject): string | undefined {
  const { wanted, all, updated, available } = counts(object);
  const { type, rollingUpdate } = object.spec.updateStrategy ?? {};
  const held = Math.min(wanted, rollingUpdate?.partition ?? 0);
  if ((object.status?.observedGeneration ?? 0) < (object.metadata.generation ?? 0))
    return 'the controller to see the change';
  if (available < all) return `${count(all - available, 'pod')} to become available`;
  if (updated < wanted - held) {
    const left = wanted - held - updated;
    return type === 'OnDelete' ? `you to delete ${count(left, 'old pod')}` : `${count(left, 'new pod')} to be created`;
  }
  if (all - held > updated) return `${count(all - held - updated, 'old pod')} to stop`;
  return available < wanted ? `${count(wanted - available, 'pod')} to become available` : undefined;
}

export function progress(object: ApiObject): Progress {
  const { wanted, updated } = counts(object);
  const done = `${number(updated)} of ${count(wanted, 'pod')} updated.`;
  const waiting = waitsFor(object);
  if (object.spec.paused) return { state: 'Paused', tone: 'warn', text: `${done} Waits for you to resume.` };
  if (!waiting) return { state: 'Complete', tone: 'good', text: done };
  const text = `${done} Waits for ${waiting}.`;
  const late = condition(object, 'Progressing')?.reason === 'ProgressDeadlineExceeded';
  return late
    ? { state: 'Stuck', tone: 'bad', text: `${text} The deadline has passed.` }
    : { state: 'Rolling out', tone: 'busy', text };
}
