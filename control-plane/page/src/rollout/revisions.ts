// The revisions of a workload, and the patch that goes back to one. The rules are those of `trireme rollout undo`.

import type { ApiObject } from '../api/objects';

const CHANGE_CAUSE = 'kubernetes.io/change-cause';
const REVISION = 'deployment.kubernetes.io/revision';
const TEMPLATE_HASH = 'pod-template-hash';
/** Annotations that a Deployment and its ReplicaSets have for themselves. */
const NOT_COPIED =
  /^(kubectl\.kubernetes\.io\/last-applied-configuration|deprecated\.deployment\.rollback\.to|deployment\.kubernetes\.io\/(revision|revision-history|desired-replicas|max-replicas))$/;

export interface Revision {
  number: number;
  /** A ReplicaSet or a ControllerRevision. */
  holder: ApiObject;
  template: ApiObject;
  images: string;
  cause: string;
}

/** Returns the revisions that `owner` controls, the newest first. */
export function revisions(owner: string, holders: ApiObject[]): Revision[] {
  return holders
    .filter(({ metadata }) => metadata.ownerReferences?.some(({ uid, controller }) => controller && uid === owner))
    .map((holder) => {
      const { annotations } = holder.metadata;
      const { $patch: _, ...template } = (holder.data ?? holder).spec?.template ?? {};
      return {
        holder,
        template,
        number: Number(holder.revision ?? annotations?.[REVISION]) || 0,
        images: template.spec?.containers?.map(({ image }: ApiObject) => image).join(', ') ?? '',
        cause: annotations?.[CHANGE_CAUSE] ?? '',
      };
    })
    .sort((a, b) => b.number - a.number);
}

/** The end of the name of the revision that a pod was made from. */
export function revisionHash({ metadata: { labels } }: ApiObject): string {
  return labels?.['controller-revision-hash'] ?? labels?.[TEMPLATE_HASH] ?? '';
}

export function revisionOf(all: Revision[], hash: string): Revision | undefined {
  return hash ? all.find(({ holder }) => holder.metadata.name.endsWith(hash)) : undefined;
}

/** A JSON patch that restores a revision. It also resumes, because a paused Deployment would not act on it. */
export function goBackPatch(workload: ApiObject, { template, holder }: Revision): object[] {
  const { [TEMPLATE_HASH]: _, ...labels } = template.metadata.labels ?? {};
  const set = (path: string, value: unknown) => ({ op: 'add', path, value });
  const patch = [
    { op: 'test', path: '/metadata/uid', value: workload.metadata.uid },
    set('/spec/template', { ...template, metadata: { ...template.metadata, labels } }),
  ];
  if (workload.kind !== 'Deployment') return patch;
  const annotations = ({ metadata }: ApiObject, copied: boolean) =>
    Object.entries(metadata.annotations ?? {}).filter(([key]) => NOT_COPIED.test(key) !== copied);
  const restored = Object.fromEntries([...annotations(workload, false), ...annotations(holder, true)]);
  return [...patch, set('/metadata/annotations', restored), set('/spec/paused', false)];
}
