// The answers why: a pending pod, a crash, a held deletion, a connection.

import { apply, trireme } from './harness/cluster';
import { expect, expectAccessible, screenshot, test } from './harness/fixtures';
import { script } from './harness/load';
import { NODES } from './harness/settings';
import { object, openShop, podNames, SHOP } from './harness/shop';

test.beforeAll(openShop);

test('one click from the first screen tells why a pod does not start', async ({ page, open, load: _ }) => {
  const cordoned = 'rack-00001 rack-00002 rack-00003';
  await trireme(`cordon ${cordoned}`);
  try {
    await open();
    await page.getByRole('link', { name: /^Why\? search-/ }).click();
    const name = await page.getByRole('heading', { level: 1 }).innerText();
    const funnel = page.getByRole('table', { name: 'From all nodes to none' }).getByRole('row');
    await expect(funnel.nth(1).getByRole('cell').first()).toHaveText((NODES + 1).toLocaleString('en'));
    await expect(funnel.filter({ hasText: 'cordoned' }).getByRole('cell').nth(1)).toHaveText('3');
    await expect(funnel.last().getByRole('cell')).toHaveText(['0', (NODES - 3).toLocaleString('en'), /lack memory/]);

    const sentence = (await trireme(`why pod/${name} -n ${SHOP}`)).split('\n')[0].replace('pod/', '');
    await expect(page.getByRole('region', { name: 'Answer' }).getByRole('heading')).toHaveText(sentence);
    await screenshot(page, 'why');
    await expectAccessible(page);
  } finally {
    await trireme(`uncordon ${cordoned}`);
  }
});

test('three clicks through the list of pods tell why one crashes, with its log', async ({ page, open, ns }) => {
  const spec = { ...script('echo "no file /etc/app.conf"; exit 3'), restartPolicy: 'Never' };
  await apply([object('v1', 'Pod', 'crasher', { spec }, ns)]);
  await open();
  await page.getByRole('combobox', { name: 'Namespace' }).selectOption(ns);
  await page.getByRole('navigation', { name: 'Kinds' }).getByRole('link', { name: 'Pods', exact: true }).click();
  await page.getByRole('table', { name: 'Pods' }).getByRole('link', { name: 'crasher' }).click();
  await page.getByRole('link', { name: 'Show why' }).click();
  const answer = page.getByRole('region', { name: 'Answer' });
  await expect(answer.getByRole('heading')).toContainText('exit code 3');
  await expect(answer).toContainText('no file /etc/app.conf');
});

test('a held deletion names its finalizer', async ({ page, open, ns }) => {
  const held = object('v1', 'ConfigMap', 'ledger', {}, ns);
  await apply([{ ...held, metadata: { ...held.metadata, finalizers: ['example.com/archive'] } }]);
  await trireme(`delete configmap ledger -n ${ns} --wait=false`);
  await open(`#/configmaps/${ns}/ledger/why`);
  await expect(page.getByRole('list', { name: 'Steps of the deletion' })).toContainText(
    /Held by finalizer\s*example.com\/archive/,
  );
  await expect(page.getByRole('table', { name: 'Held deletion' }).getByRole('rowheader')).toHaveText(
    'example.com/archive',
  );
  await expectAccessible(page);
  await trireme(`patch configmap ledger -n ${ns} --type merge -p {"metadata":{"finalizers":null}}`);
  await expect(page.getByText('was deleted')).toBeVisible();
});

test('a connection names the policy or the missing endpoint that stops it', async ({ page, open }) => {
  await apply([object('v1', 'Service', 'search', { spec: { selector: { app: 'search' }, ports: [{ port: 80 }] } })]);
  await open(`#/pods/${SHOP}/${(await podNames(SHOP, 'checkout'))[0]}/why`);
  const result = page.getByRole('list', { name: 'Way of the connection' }).getByRole('listitem').last();
  for (const [target, outcome] of [
    ['checkout', /Connects/],
    ['search', /Stopped.*no pod of the service is ready/s],
    ['stock', /Stopped.*shop\/isolate-stock/s],
  ] as const) {
    await page.getByLabel('Target').fill(target);
    await page.getByLabel('Target').press('Enter');
    await expect(result).toContainText(outcome);
  }
  await expect(
    page.getByRole('table', { name: 'Endpoints' }).getByRole('cell', { name: 'Blocked', exact: true }),
  ).toHaveCount(2);
  await screenshot(page, 'connection');
  await expectAccessible(page);
});
