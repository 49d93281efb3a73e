// The tabs of an object's page.

import type { Component } from 'svelte';
import { can } from '../api/access.svelte';
import { PODS, selectorText, type ApiObject, type Target } from '../api/objects';

/** Properties of each tab. `target` never changes while a tab is mounted; `object` follows the server. */
export interface TabProps {
  target: Target;
  object: ApiObject;
  /** The object is deleted. `object` is its last state, if the page has seen one. */
  absent?: boolean;
}

export interface Tab {
  id: string;
  label: string;
  /** Tells whether the tab applies to this object and this caller. Reactive. */
  shown: (target: Target, object: ApiObject) => boolean;
  load: () => Promise<{ default: Component<TabProps> }>;
}

const SELECT_PODS = [
  'deployments.apps',
  'replicasets.apps',
  'statefulsets.apps',
  'daemonsets.apps',
  'jobs.batch',
  'services',
];

const isPod = ({ kind }: Target) => kind.id === 'pods';
export const hasRollout = ({ kind }: Target) => /^(deployment|statefulset|daemonset)s\.apps$/.test(kind.id);
export const selectsPods = ({ kind }: Target, object: ApiObject) =>
  SELECT_PODS.includes(kind.id) && !!selectorText(object.spec?.selector);
const hasPods = (target: Target, object: ApiObject) => isPod(target) || selectsPods(target, object);
const canOnPods = (verb: string, subresource: string, target: Target) =>
  can(verb, PODS, { namespace: target.namespace, name: isPod(target) ? target.name : undefined, subresource });

const view = (name: keyof typeof import('./views')) => async () => ({ default: (await import('./views'))[name] });

export const TABS: Tab[] = [
  { id: 'summary', label: 'Summary', shown: () => true, load: view('Summary') },
  { id: 'why', label: 'Why', shown: () => true, load: view('Why') },
  { id: 'rollout', label: 'Rollout', shown: hasRollout, load: view('Rollout') },
  { id: 'relations', label: 'Relations', shown: () => true, load: view('Relations') },
  { id: 'history', label: 'History', shown: () => true, load: () => import('../hands/History.svelte') },
  {
    id: 'logs',
    label: 'Logs',
    shown: (target, object) => hasPods(target, object) && canOnPods('get', 'log', target),
    load: () => import('../hands/Logs.svelte'),
  },
  {
    id: 'terminal',
    label: 'Terminal',
    shown: (target) => isPod(target) && canOnPods('create', 'exec', target),
    load: () => import('../hands/Terminal.svelte'),
  },
  {
    id: 'port-forward',
    label: 'Port forward',
    shown: (target, object) => hasPods(target, object) && canOnPods('create', 'portforward', target),
    load: () => import('../hands/PortForward.svelte'),
  },
  { id: 'yaml', label: 'YAML', shown: () => true, load: () => import('../hands/Edit.svelte') },
];

/** Returns the tab that an address names, or else the first. */
export const tabOf = (name: string) => TABS.find(({ id }) => id === name) ?? TABS[0];
