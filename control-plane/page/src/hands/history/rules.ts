// The parts of an object that an undo reverts or restores. Pure.
//
// The rules are those of `trireme undo`. The tests of both read `cli/runtime/testdata/undo.json`.

/** Any JSON object. */
export type Json = Record<string, any>;

const SERVERS_METADATA = [
  'creationTimestamp',
  'deletionGracePeriodSeconds',
  'deletionTimestamp',
  'generation',
  'managedFields',
  'ownerReferences',
  'resourceVersion',
  'selfLink',
  'uid',
];
const CONTROLLERS_ANNOTATION =
  /^((deployment|pv|volume)\.kubernetes\.io\/|deprecated\.daemonset\.template\.generation)/;
const JOB_LABELS = ['controller-uid', 'job-name'].flatMap((name) => [name, `batch.kubernetes.io/${name}`]);
const ADDED_TOLERATION = /^node\.kubernetes\.io\/(not-ready|unreachable)$/;
const ADDED_TOLERATION_SECONDS = 30;

/** Browsers from before 2025 may lack these functions. */
const exact = JSON as { rawJSON?: (text: string) => object; isRawJSON?: (value: unknown) => boolean };

/** Parses JSON. An integer that a number would round keeps its digits, which `JSON.stringify` writes again. */
export function parse(text: string): Json {
  return JSON.parse(text, (_, value, context?: { source: string }) =>
    Number.isInteger(value) && !Number.isSafeInteger(value) && context ? exact.rawJSON!(context.source) : value,
  );
}

export const isMap = (value: unknown): value is Json =>
  !!value && typeof value === 'object' && !Array.isArray(value) && !exact.isRawJSON?.(value);

/** Compares two values. Servers write the members of a map in a fixed order. */
export const isEqual = (a: unknown, b: unknown) => JSON.stringify(a) === JSON.stringify(b);

/** Returns a member. Users choose the keys of some maps, so names such as `constructor` must not reach the prototype. */
export const member = (map: Json, key: string) => (Object.hasOwn(map, key) ? map[key] : undefined);

export const keysOf = (a: Json, b: Json) => [...new Set([...Object.keys(a), ...Object.keys(b)])].sort();

function remove(map: Json | undefined, keys: string[]) {
  for (const key of keys) delete map?.[key];
}

/** Removes some entries of a list, and the list if none is left. */
function drop(map: Json, key: string, isDropped: (entry: Json) => boolean) {
  map[key] = map[key]?.filter((entry: Json) => !isDropped(entry));
  if (!map[key]?.length) delete map[key];
}

function withoutBookkeeping(object: Json): Json {
  const neat = parse(JSON.stringify(object));
  const { annotations } = neat.metadata;
  const ofControllers = Object.keys(annotations ?? {}).filter((key) => CONTROLLERS_ANNOTATION.test(key));
  remove(annotations, ofControllers);
  remove(neat.metadata, SERVERS_METADATA);
  delete neat.status;
  return neat;
}

/** Returns the part of an object that users choose. */
export function chosen(object: Json): Json {
  const neat = withoutBookkeeping(object);
  const { finalizers: _, annotations = {}, ...metadata } = neat.metadata;
  // Without the map, a patch could remove the annotations of controllers, too.
  return { ...neat, metadata: { ...metadata, annotations } };
}

/** Returns an object without what the cluster has assigned to it, so that it can be created again. */
export function restorable(object: Json): Json {
  const neat = withoutBookkeeping(object);
  const { spec } = neat;
  const type = `${neat.apiVersion}/${neat.kind}`;
  if (type === 'v1/Pod') {
    const isToken = ({ name }: Json) => name.startsWith('kube-api-access-');
    remove(spec, ['ephemeralContainers', 'nodeName', 'priority', 'serviceAccount']);
    if (spec.serviceAccountName === 'default') delete spec.serviceAccountName;
    drop(spec, 'volumes', isToken);
    drop(
      spec,
      'tolerations',
      (one) => ADDED_TOLERATION.test(one.key) && one.tolerationSeconds === ADDED_TOLERATION_SECONDS,
    );
    for (const container of [...spec.containers, ...(spec.initContainers ?? [])])
      drop(container, 'volumeMounts', isToken);
  } else if (type === 'v1/Service') {
    delete spec.clusterIPs;
    if (isEqual(spec.ipFamilies, ['IPv4']) && spec.ipFamilyPolicy === 'SingleStack')
      remove(spec, ['ipFamilies', 'ipFamilyPolicy']);
    if (spec.clusterIP !== 'None') delete spec.clusterIP;
  } else if (type === 'v1/PersistentVolumeClaim') {
    if (object.metadata.annotations?.['pv.kubernetes.io/bound-by-controller']) delete spec.volumeName;
  } else if (type === 'v1/PersistentVolume') {
    remove(spec.claimRef, ['resourceVersion', 'uid']);
  } else if (type === 'v1/Secret' && neat.type === 'kubernetes.io/service-account-token') {
    remove(neat.metadata.annotations, ['kubernetes.io/service-account.uid']);
    remove(neat.data, ['token']);
  } else if (type === 'batch/v1/Job' && !spec.manualSelector) {
    delete spec.selector;
    remove(neat.metadata.labels, JOB_LABELS);
    remove(spec.template.metadata?.labels, JOB_LABELS);
  }
  return neat;
}

/** Returns the JSON merge patch (RFC 7386) that turns `before` into `after`. */
export function mergePatch(before: Json, after: Json): Json {
  const entries = keysOf(before, after).flatMap((key) => {
    const [old, wanted] = [member(before, key), member(after, key)];
    if (isEqual(old, wanted)) return [];
    return [[key, isMap(old) && isMap(wanted) ? mergePatch(old, wanted) : (wanted ?? null)]];
  });
  return Object.fromEntries(entries);
}
