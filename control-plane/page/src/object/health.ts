// The state of an object in a few words, from its own fields.

import type { ApiObject, Condition } from '../api/objects';
import { statusTone } from '../list/rows';
import type { Tone } from '../ui/tone';

export interface Health {
  tone: Tone;
  text: string;
}

export function condition(object: ApiObject, type: string): Condition | undefined {
  return conditions(object).find((each) => each.type === type);
}

/** A custom kind can have anything in this field. */
export function conditions({ status }: ApiObject): Condition[] {
  return Array.isArray(status?.conditions) ? status.conditions.filter((each: Condition) => each?.type) : [];
}

/** Conditions that tell of a fault when they are true. */
const NEGATIVE = /Pressure|Unavailable|Fail|Degraded|Stalled|Error|Disruption/;

export function conditionTone({ type, status }: Condition): Tone {
  if (status !== 'True' && status !== 'False') return 'warn';
  if (NEGATIVE.test(type)) return status === 'True' ? 'bad' : 'good';
  return status === 'True' ? 'good' : 'warn';
}

export function podHealth(pod: ApiObject): Health {
  const { phase = 'Pending', reason, initContainerStatuses = [], containerStatuses = [] } = pod.status ?? {};
  if (pod.metadata.deletionTimestamp) return { tone: 'busy', text: 'Terminating' };
  if (phase === 'Succeeded') return { tone: 'idle', text: 'Completed' };
  if (phase === 'Failed') return { tone: 'bad', text: reason ?? phase };
  if (condition(pod, 'Ready')?.status === 'True') return { tone: 'good', text: 'Ready' };
  for (const { state } of [...initContainerStatuses, ...containerStatuses]) {
    const text = state?.waiting?.reason ?? (state?.terminated?.exitCode && (state.terminated.reason ?? 'Error'));
    if (text) return { tone: statusTone(text) === 'bad' ? 'bad' : 'busy', text };
  }
  const scheduled = condition(pod, 'PodScheduled');
  if (scheduled?.status === 'False') {
    const text = scheduled.reason ?? phase;
    return { tone: statusTone(text), text };
  }
  return phase === 'Running' ? { tone: 'warn', text: 'Not ready' } : { tone: 'busy', text: phase };
}

function replicaHealth(ready = 0, wanted = 1): Health {
  const tone = ready >= wanted ? (wanted ? 'good' : 'idle') : ready ? 'warn' : 'bad';
  return { tone, text: `${ready} of ${wanted} ready` };
}

/** Returns nothing for an object that has no state, such as a ConfigMap. */
export function health(kindId: string, object: ApiObject): Health | undefined {
  const { spec, status } = object;
  if (kindId === 'pods') return podHealth(object);
  if (object.metadata.deletionTimestamp) return { tone: 'warn', text: 'Terminating' };
  const ready = condition(object, 'Ready') ?? condition(object, 'Available') ?? condition(object, 'Established');
  switch (kindId) {
    case 'deployments.apps':
    case 'replicasets.apps':
    case 'statefulsets.apps':
    case 'replicationcontrollers':
      return replicaHealth(status?.readyReplicas, spec.replicas);
    case 'daemonsets.apps':
      return replicaHealth(status?.numberReady, status?.desiredNumberScheduled ?? 0);
    case 'jobs.batch':
      if (condition(object, 'Failed')?.status === 'True') return { tone: 'bad', text: 'Failed' };
      if (condition(object, 'Complete')?.status === 'True') return { tone: 'good', text: 'Complete' };
      return spec.suspend ? { tone: 'idle', text: 'Suspended' } : { tone: 'busy', text: 'Running' };
    case 'nodes':
      if (ready?.status !== 'True') return { tone: 'bad', text: 'Not ready' };
      return spec?.unschedulable ? { tone: 'warn', text: 'Cordoned' } : { tone: 'good', text: 'Ready' };
  }
  if (ready)
    return ready.status === 'True'
      ? { tone: 'good', text: ready.type }
      : { tone: 'warn', text: `Not ${String(ready.type).toLowerCase()}` };
  return typeof status?.phase === 'string' ? { tone: statusTone(status.phase), text: status.phase } : undefined;
}
