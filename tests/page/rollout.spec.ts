// The timeline of a rollout. New pods have a scheduling gate, so a rollout moves only when the test lets it.

import type { Page } from '@playwright/test';
import { apply, json, killLeader, trireme, up } from './harness/cluster';
import { expect, expectAccessible, screenshot, test } from './harness/fixtures';
import { deployment, hollow } from './harness/load';
import { openShop, SHOP } from './harness/shop';

/** Number of pods that a rollout replaces at a time. */
const SURGE = 2;
const schedulingGates = [{ name: 'example.com/approval' }];

function frontend(ns: string, replicas: number, version: string, more = {}) {
  const made = deployment(ns, 'frontend', replicas, { ...hollow(`shop/frontend:${version}`), ...more });
  const strategy = { rollingUpdate: { maxSurge: SURGE, maxUnavailable: 0 } };
  return { ...made, spec: { ...made.spec, strategy, minReadySeconds: 2 } };
}

async function startRollout(ns: string, replicas: number) {
  await apply([frontend(ns, replicas, '3.1')]);
  await trireme(`rollout status deployment/frontend -n ${ns}`);
  await apply([frontend(ns, replicas, '3.2', { schedulingGates })]);
}

/** Waits for the next pods at the gate, and lets them pass. */
async function step(ns: string) {
  const gated = async () =>
    (await json(`get pods -n ${ns} -l app=frontend`)).items.filter(({ spec }: any) => spec.schedulingGates?.length);
  await expect.poll(gated).toHaveLength(SURGE);
  const names = (await gated()).map(({ metadata }: any) => metadata.name).join(' ');
  await trireme(`patch pods ${names} -n ${ns} --type merge -p {"spec":{"schedulingGates":null}}`);
}

const lanes = (page: Page, name: RegExp) =>
  page.getByRole('table', { name: 'Pods over time' }).getByRole('row', { name });
const stage = (page: Page) => page.getByRole('region', { name: 'Rollout' }).getByRole('heading');

test('a rollout shows old and new pods and what it waits for; it pauses, resumes and goes back', async ({
  page,
  open,
  load: _,
}) => {
  await openShop();
  try {
    await startRollout(SHOP, 8);
    await step(SHOP);
    await step(SHOP);
    // The first old pods are gone before the page opens.
    await open(`#/deployments.apps/${SHOP}/frontend/rollout`);
    await expect(lanes(page, /old #1 Deleted/)).toHaveCount(4);
    await step(SHOP);
    await expect(lanes(page, /old #1 Deleted/)).toHaveCount(6);
    await expect(lanes(page, /new #2 Ready/)).toHaveCount(6);
    await expect(lanes(page, /new #2 SchedulingGated/)).toHaveCount(SURGE);
    await expect(page.getByRole('status', { name: 'Progress' })).toContainText('Waits for 2 pods to become available');
    await expect(page.getByRole('link', { name: 'Show why' })).toBeVisible();
    await screenshot(page, 'rollout');
    await expectAccessible(page);

    await page.getByRole('button', { name: 'Pause' }).click();
    await expect(stage(page)).toHaveText('Paused');
    await page.getByRole('button', { name: 'Resume' }).click();
    await expect(stage(page)).toHaveText('Rolling out');

    await page.getByRole('button', { name: 'Go back', exact: true }).click();
    await page.getByRole('dialog', { name: 'Go back to revision 1' }).getByRole('button', { name: 'Go back' }).click();
    await expect(lanes(page, /new #3 Ready/)).toHaveCount(8);
    await expect(stage(page)).toHaveText('Complete');
    await expect(page.getByRole('table', { name: 'Revisions' }).getByRole('row', { name: /Current/ })).toContainText(
      'frontend:3.1',
    );
  } finally {
    await trireme(`delete deployment frontend -n ${SHOP} --cascade=foreground`);
  }
});

test('the timeline misses no pod when the leader is killed', async ({ page, open, ns }) => {
  await startRollout(ns, 4);
  await open(`#/deployments.apps/${ns}/frontend/rollout`);
  await expect(lanes(page, /old #1 Ready/)).toHaveCount(4);
  await step(ns);
  try {
    await killLeader();
    await step(ns);
    await expect(stage(page)).toHaveText('Complete');
    await expect(lanes(page, /#/)).toHaveText([
      ...Array(4).fill(/new #2\s*Ready/),
      ...Array(4).fill(/old #1\s*Deleted/),
    ]);
    await expect(page.getByRole('status', { name: 'Connection' })).toHaveText('Live');
  } finally {
    await up();
  }
});

test('a StatefulSet restarts and goes back', async ({ page, open, ns }) => {
  await apply([{ ...deployment(ns, 'db', 2, hollow('db:1')), kind: 'StatefulSet' }]);
  await open(`#/statefulsets.apps/${ns}/db/rollout`);
  await expect(lanes(page, /new #1 Ready/)).toHaveCount(2);
  for (const [index, name] of ['Restart', 'Go back'].entries()) {
    await page.getByRole('button', { name, exact: true }).click();
    await page.getByRole('dialog').getByRole('button', { name }).click();
    await expect(lanes(page, new RegExp(`new #${index + 2} Ready`))).toHaveCount(2);
    await expect(stage(page)).toHaveText('Complete');
  }
  expect((await json(`get statefulset db -n ${ns}`)).spec.template.metadata.annotations).toBeUndefined();
});
