// Kinds, objects and their paths in the API.

/** A kind as discovery lists it, in its preferred version. */
export interface Kind {
  /** Plural and group as kubectl takes them: `pods`, `deployments.apps`. */
  id: string;
  group: string;
  version: string;
  resource: string;
  kind: string;
  namespaced: boolean;
  verbs: string[];
  shortNames: string[];
  subresources: string[];
}

/** Names one object. `namespace` is empty for a kind without namespaces. */
export interface Target {
  kind: Kind;
  namespace: string;
  name: string;
}

export interface Metadata {
  name: string;
  namespace?: string;
  uid: string;
  resourceVersion: string;
  generation?: number;
  creationTimestamp: string;
  deletionTimestamp?: string;
  deletionGracePeriodSeconds?: number;
  finalizers?: string[];
  labels?: Record<string, string>;
  annotations?: Record<string, string>;
  ownerReferences?: { apiVersion: string; kind: string; name: string; uid: string; controller?: boolean }[];
  managedFields?: unknown[];
}

export interface Condition {
  type: string;
  status: string;
  reason?: string;
  message?: string;
  lastTransitionTime?: string;
}

/** An object of any kind. Only its metadata has a known shape. */
export interface ApiObject {
  apiVersion?: string;
  kind?: string;
  metadata: Metadata;
  [field: string]: any;
}

export interface LabelSelector {
  matchLabels?: Record<string, string>;
  matchExpressions?: { key: string; operator: string; values?: string[] }[];
}

type Resource = Pick<Kind, 'group' | 'version' | 'resource' | 'namespaced'>;

export const PODS: Resource = { group: '', version: 'v1', resource: 'pods', namespaced: true };

/** Path of a collection. An empty namespace stands for all. */
export function collectionPath(kind: Resource, namespace = ''): string {
  const root = kind.group ? `/apis/${kind.group}/${kind.version}` : `/api/${kind.version}`;
  const scope = kind.namespaced && namespace ? `/namespaces/${encodeURIComponent(namespace)}` : '';
  return `${root}${scope}/${kind.resource}`;
}

export function objectPath(target: { kind: Resource; namespace: string; name: string }, subresource = ''): string {
  const path = `${collectionPath(target.kind, target.namespace)}/${encodeURIComponent(target.name)}`;
  return subresource ? `${path}/${subresource}` : path;
}

/** Formats a selector for the parameter `labelSelector`. A Service has the plain map, workloads the structure. */
export function selectorText(selector: LabelSelector | Record<string, string> = {}): string {
  const structured = typeof selector.matchLabels === 'object' || Array.isArray(selector.matchExpressions);
  const { matchLabels = {}, matchExpressions = [] } = (
    structured ? selector : { matchLabels: selector }
  ) as LabelSelector;
  return [
    ...Object.entries(matchLabels).map(([key, value]) => `${key}=${value}`),
    ...matchExpressions.map(({ key, operator, values = [] }) => {
      if (operator === 'Exists') return key;
      return operator === 'DoesNotExist' ? `!${key}` : `${key} ${operator.toLowerCase()} (${values})`;
    }),
  ].join(',');
}

/** Formats a field selector that matches one value exactly. */
export function fieldEquals(field: string, value: string): string {
  return `${field}=${value.replace(/[\\,=]/g, '\\$&')}`;
}

/** Names an object for the page's own routes. */
export function objectId(target: { kind: Pick<Kind, 'group' | 'resource'>; namespace: string; name: string }): string {
  const { kind, namespace, name } = target;
  return `${kind.group}/${kind.resource}/${namespace}/${name}`;
}
