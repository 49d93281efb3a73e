// The fields of an object that its summary shows.

import { selectorText, type ApiObject } from '../api/objects';
import { objectHref } from '../routes';

export interface Fact {
  label: string;
  text: string;
  href?: string;
}

const pairs = (map?: Record<string, string>) => map && Object.entries(map).map(([key, value]) => `${key} ${value}`);

/** Label, value and, for a value that names an object, that object's kind. */
type Field = [label: string, value: unknown, kindId?: string];

function fields(kindId: string, { spec = {}, status = {}, ...object }: ApiObject): Field[] {
  switch (kindId) {
    case 'pods':
      return [
        ['Node', spec.nodeName, 'nodes'],
        ['Address', status.podIP],
        ['Service account', spec.serviceAccountName, 'serviceaccounts'],
        ['Quality of service', status.qosClass],
        ['Priority class', spec.priorityClassName],
      ];
    case 'nodes':
      return [
        ['Addresses', status.addresses?.map((each: ApiObject) => each.address)],
        ['Allocatable', pairs(status.allocatable)],
        ['Pod range', spec.podCIDRs],
        [
          'Taints',
          spec.taints?.map(({ key, value, effect }: ApiObject) => `${key}${value ? `=${value}` : ''}:${effect}`),
        ],
        ['Version', status.nodeInfo?.kubeletVersion],
        ['System', status.nodeInfo?.osImage],
      ];
    case 'services':
      return [
        ['Type', spec.type],
        ['Cluster address', spec.clusterIPs ?? spec.externalName],
        ['Ports', spec.ports?.map((port: ApiObject) => `${port.port}/${port.protocol} → ${port.targetPort}`)],
        ['Selector', selectorText(spec.selector)],
      ];
    case 'deployments.apps':
    case 'replicasets.apps':
    case 'statefulsets.apps':
    case 'daemonsets.apps':
      return [
        ['Replicas', spec.replicas],
        ['Strategy', (spec.strategy ?? spec.updateStrategy)?.type],
        ['Selector', selectorText(spec.selector)],
      ];
    case 'configmaps':
    case 'secrets':
      return [
        ['Type', object.type],
        ['Keys', Object.keys({ ...object.data, ...object.binaryData })],
      ];
    case 'events':
      return ['type', 'reason', 'message', 'count'].map((key) => [labelOf(key), object[key]]);
  }
  return [spec, status]
    .flatMap((part) => (typeof part === 'object' ? Object.entries(part ?? {}) : []))
    .filter(([, value]) => [value].flat().every((each) => typeof each !== 'object'))
    .map(([key, value]) => [labelOf(key), value]);
}

/** `storageClassName` becomes `Storage class name`. */
function labelOf(field: string): string {
  return (
    field.slice(0, 1).toUpperCase() + field.slice(1).replace(/[A-Z](?=[a-z])/g, (letter) => ` ${letter.toLowerCase()}`)
  );
}

export function facts(kindId: string, object: ApiObject): Fact[] {
  return fields(kindId, object).flatMap(([label, value, linked]) => {
    const text = [value ?? []].flat().join(', ');
    const namespace = linked === 'nodes' ? '' : object.metadata.namespace;
    return text ? [{ label, text, href: linked && objectHref(linked, namespace, text) }] : [];
  });
}

export interface ContainerRow {
  name: string;
  image: string;
  requests: string;
  limits: string;
  state?: string;
  ready?: boolean;
  restarts?: number;
}

/** The containers of a pod, or of a workload's template. */
export function containers(kindId: string, { spec, status }: ApiObject): ContainerRow[] {
  if (!/^(pods|\w+\.(apps|batch))$/.test(kindId)) return [];
  const pod = (spec?.jobTemplate?.spec ?? spec)?.template?.spec ?? spec ?? {};
  const statuses = [...(status?.initContainerStatuses ?? []), ...(status?.containerStatuses ?? [])];
  return [...(pod.initContainers ?? []), ...(pod.containers ?? [])].map(({ name, image, resources }) => {
    const { state, ready, restartCount } = statuses.find((each) => each.name === name) ?? {};
    return {
      name,
      image,
      ready,
      requests: pairs(resources?.requests)?.join(', ') ?? '–',
      limits: pairs(resources?.limits)?.join(', ') ?? '–',
      state: state && (state.running ? 'Running' : (state.waiting ?? state.terminated)?.reason),
      restarts: restartCount,
    };
  });
}
