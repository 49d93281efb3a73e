// Arranges the kinds in the navigation.

import type { Kind } from '../api/objects';

export interface Section {
  title: string;
  kinds: Kind[];
  /** Shown without a click. */
  open: boolean;
}

/** Title, whether it starts open, and the plural names of built-in kinds. */
const USUAL: [string, boolean, string][] = [
  ['Workloads', true, 'pods deployments statefulsets daemonsets jobs cronjobs'],
  ['Network', true, 'services ingresses networkpolicies'],
  ['Configuration', true, 'configmaps secrets persistentvolumeclaims'],
  ['Cluster', true, 'nodes namespaces events'],
  ['Access', false, 'serviceaccounts roles rolebindings clusterroles clusterrolebindings'],
];

/** Kubernetes' own groups have no dot or end in `.k8s.io`. The Gateway API and snapshots come as definitions. */
function isBuiltIn({ group }: Kind): boolean {
  return !group.includes('.') || (group.endsWith('.k8s.io') && !/^(gateway|snapshot)\./.test(group));
}

/** Returns the sections that have kinds. Each kind occurs once. */
export function sections(kinds: Kind[]): Section[] {
  const builtIn = kinds.filter(isBuiltIn);
  const usual = USUAL.map(([title, open, names]) => ({
    title,
    open,
    kinds: names.split(' ').flatMap((name) => builtIn.find(({ resource }) => resource === name) ?? []),
  }));
  // Events and metrics repeat the names of core kinds in other groups.
  const listed = new Set(usual.flatMap((section) => section.kinds.map(({ resource }) => resource)));
  const byName = (some: Kind[]) => some.toSorted((a, b) => a.kind.localeCompare(b.kind));
  return [
    ...usual,
    { title: 'Custom kinds', open: false, kinds: byName(kinds.filter((kind) => !isBuiltIn(kind))) },
    { title: 'Other kinds', open: false, kinds: byName(builtIn.filter(({ resource }) => !listed.has(resource))) },
  ].filter((section) => section.kinds.length);
}

/** A rule of a SelfSubjectRulesReview. */
export interface Rule {
  verbs: string[];
  apiGroups?: string[];
  resources?: string[];
  resourceNames?: string[];
}

export function mayList(rules: Rule[], { group, resource }: Kind): boolean {
  const has = (values: string[] = [], value: string) => values.includes('*') || values.includes(value);
  return rules.some(
    (rule) =>
      !rule.resourceNames?.length &&
      has(rule.verbs, 'list') &&
      has(rule.apiGroups, group) &&
      has(rule.resources, resource),
  );
}
