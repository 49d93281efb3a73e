// Finds the runs of containers that have a log. Pure.

import type { ApiObject } from '../../api/objects';

/** One run of a container. A restart begins another. */
export interface Source {
  id: string;
  pod: string;
  container: string;
  isRunning: boolean;
}

export function containerNames(pod: ApiObject): string[] {
  const { containers = [], initContainers = [], ephemeralContainers = [] } = pod.spec;
  return [...containers, ...initContainers, ...ephemeralContainers].map(({ name }) => name);
}

/** Returns the present or the previous runs: running ones first, and of these the newest pods. An empty `container` means all. */
export function sources(pods: ApiObject[], container: string, previous: boolean): Source[] {
  const newestFirst = pods.toSorted((a, b) => b.metadata.creationTimestamp.localeCompare(a.metadata.creationTimestamp));
  const all = newestFirst.flatMap(({ metadata, status = {} }) => {
    const { containerStatuses = [], initContainerStatuses = [], ephemeralContainerStatuses = [] } = status;
    return [...containerStatuses, ...initContainerStatuses, ...ephemeralContainerStatuses].flatMap((one): Source[] => {
      const { name, state = {}, lastState = {}, containerID } = one;
      // While a container waits for its restart, servers send the log of its last run.
      const last = lastState.terminated && (lastState.terminated.containerID ?? 'last');
      const run = previous || state.waiting ? last : (state.running || state.terminated) && (containerID ?? 'first');
      if (!run || (container && name !== container)) return [];
      return [
        {
          id: `${metadata.uid}/${name}/${run}`,
          pod: metadata.name,
          container: name,
          isRunning: !previous && !!state.running,
        },
      ];
    });
  });
  return all.sort((a, b) => Number(b.isRunning) - Number(a.isRunning));
}
