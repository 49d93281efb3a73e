// Starts the cluster with its load before all tests, and removes it afterwards.

import { expect } from '@playwright/test';
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { addHollowNodes, apply, down, isRunning, json, trireme, up } from './cluster';
import { LOAD_NAMESPACE, namespace, SHELL_IMAGE, workloads } from './load';
import { KEEPS_CLUSTER, NODES, PATIENCE_MS, PODS, RESULTS, which } from './settings';

/** Additional time that each pod of the load may take. */
const POD_PATIENCE_MS = 50;

async function buildShellImage() {
  const [folder, images] = [join(RESULTS, 'shell'), join(RESULTS, 'images')];
  for (const path of [folder, images]) mkdirSync(path, { recursive: true });
  copyFileSync(which('sh'), join(folder, 'sh'));
  writeFileSync(join(folder, 'Containerfile'), 'FROM scratch\nCOPY sh /bin/sh\n');
  await trireme(['image', 'build', folder, '--tag', SHELL_IMAGE, '--output', join(images, 'shell.tar')]);
}

async function create() {
  await down();
  await buildShellImage();
  await up();
  await addHollowNodes('rack', NODES);
  const patience = { timeout: 4 * PATIENCE_MS + PODS * POD_PATIENCE_MS, intervals: [1000] };
  const readyNodes = async () => (await trireme('get nodes')).match(/ Ready /g)?.length;
  await expect.poll(readyNodes, patience).toBe(NODES + 1);
  await apply([namespace(LOAD_NAMESPACE), ...workloads(PODS)]);
  const isReady = ({ spec, status }: any) => status.readyReplicas === spec.replicas;
  await expect
    .poll(async () => (await json(`get deployments -n ${LOAD_NAMESPACE}`)).items.every(isReady), patience)
    .toBe(true);
  await trireme('cluster backup now');
}

export default async function setup() {
  try {
    await (KEEPS_CLUSTER && isRunning() ? up() : create());
  } catch (error) {
    if (!KEEPS_CLUSTER) await down();
    throw error;
  }
  return () => (KEEPS_CLUSTER ? undefined : down());
}
