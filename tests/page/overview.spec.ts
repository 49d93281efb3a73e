// The overview, lists and search, and what a viewer of one namespace sees.

import { apply, processId, tokenFor, trireme, up } from './harness/cluster';
import { expect, expectAccessible, screenshot, test } from './harness/fixtures';
import { LOAD_NAMESPACE } from './harness/load';
import { NODES, SERVERS } from './harness/settings';
import { CHECKOUT_PODS, object, openShop, SHOP } from './harness/shop';

test.beforeAll(openShop);

test('the overview has servers, nodes, the backup, trouble and changes', async ({ page, open, load: _ }) => {
  await open();
  const table = (name: string) => page.getByRole('table', { name, exact: true });
  await expect(table('Servers').getByRole('row', { name: /Healthy/ })).toHaveCount(SERVERS);
  await expect(table('Servers').getByRole('cell', { name: 'Leader' })).toHaveCount(1);
  const figures = page.getByRole('list', { name: 'Figures' }).getByRole('listitem');
  await expect(figures.filter({ hasText: 'Nodes' })).toContainText(`of ${(NODES + 1).toLocaleString('en')} ready`);
  await expect(figures.filter({ hasText: 'Last verified backup' })).toContainText(/\d[smh] ago/);
  await expect(table('Needs attention').getByRole('row', { name: /search-/ })).toContainText(
    /\+2 alike.*Unschedulable/s,
  );
  await expect(page.getByRole('figure').filter({ hasText: 'Used' })).toContainText('cores');

  await trireme(`annotate configmap/settings -n ${SHOP} --overwrite changed=${Date.now()}`);
  await expect(table('Changes in the last hour').getByRole('row', { name: /settings.*changed/ })).toBeVisible();
  await screenshot(page, 'overview');
  await expectAccessible(page);
});

test('the keyboard leads from the heat map to a node, and a cordon shows in the overview', async ({ page, open }) => {
  await open();
  const map = page.getByRole('slider', { name: 'Allocated CPU by node' });
  await map.press('ArrowRight');
  await expect(map).toHaveAttribute('aria-valuetext', /^rack-0+: Ready, \d+% allocated/);
  const name = (await map.getAttribute('aria-valuetext'))!.split(':')[0];
  await map.press('Enter');
  await expect(page.getByRole('heading', { level: 1 })).toHaveText(name);
  try {
    await page.getByRole('button', { name: 'Cordon' }).click();
    await expect(page.getByRole('button', { name: 'Uncordon' })).toBeVisible();
    await page.getByRole('link', { name: 'Overview' }).click();
    await expect(page.getByRole('table', { name: 'Nodes' }).getByRole('row', { name })).toContainText('Cordoned');
  } finally {
    await trireme(`uncordon ${name}`);
  }
});

test('a list filters by text and label, and the search finds an object', async ({ page, open }) => {
  await open('#/pods');
  const rows = page.getByRole('table', { name: 'Pods' }).getByRole('rowheader');
  await page.getByRole('searchbox').fill('app=checkout');
  await expect(rows).toHaveText(Array(CHECKOUT_PODS).fill(/^checkout-/));
  await page.getByRole('searchbox').fill(`${SHOP} pending`);
  await expect(rows).toHaveText(Array(3).fill(/^search-/));
  await expectAccessible(page);

  await page.getByRole('link', { name: 'Overview' }).press('/');
  await page.keyboard.type('checkout');
  await page.getByRole('option', { name: `checkout Deployment in ${SHOP}` }).waitFor();
  await expectAccessible(page);
  await page.getByRole('option', { name: `checkout Deployment in ${SHOP}` }).click();
  await expect(rows).toHaveCount(CHECKOUT_PODS);
  await expectAccessible(page);
});

test('a custom kind has a live list with its own columns', async ({ page, open, ns }) => {
  const schema = { openAPIV3Schema: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true } };
  const additionalPrinterColumns = [{ name: 'Oars', type: 'integer', jsonPath: '.spec.oars' }];
  const versions = [{ name: 'v1', served: true, storage: true, schema, additionalPrinterColumns }];
  const spec = { group: 'example.com', scope: 'Namespaced', names: { kind: 'Ship', plural: 'ships' }, versions };
  await apply([
    {
      apiVersion: 'apiextensions.k8s.io/v1',
      kind: 'CustomResourceDefinition',
      metadata: { name: 'ships.example.com' },
      spec,
    },
  ]);
  await trireme('wait crd/ships.example.com --for condition=Established');
  await open();
  await page.getByRole('combobox', { name: 'Namespace' }).selectOption(ns);
  await page.getByText('Custom kinds').click();
  await page.getByRole('link', { name: 'Ships' }).click();
  await expect(page.getByText(`No Ships in ${ns}`)).toBeVisible();
  await apply([object('example.com/v1', 'Ship', 'argo', { spec: { oars: 170 } }, ns)]);
  await expect(page.getByRole('row', { name: 'argo 170' })).toBeVisible();
  await page.getByRole('link', { name: 'argo' }).click();
  await expect(page.getByRole('definition').filter({ hasText: '170' })).toBeVisible();
  await trireme(`delete ship argo -n ${ns}`);
  await expect(page.getByText('was deleted')).toBeVisible();
});

test('a viewer of one namespace sees nothing else, and no button', async ({ page, openWithToken }) => {
  await openWithToken(await tokenFor('view', SHOP));
  const main = page.getByRole('main');
  const navigation = page.getByRole('navigation', { name: 'Kinds' });
  await expect(page.getByRole('combobox', { name: 'Namespace' }).getByRole('option')).toHaveText([SHOP]);
  await expect(main.getByRole('table', { name: 'Needs attention' })).toContainText('search-');
  await expect(main.getByRole('list', { name: 'Figures' }).getByRole('listitem')).toHaveText([/^Pods/, /^Workloads/]);
  await expect(main).not.toContainText(new RegExp(`rack-|server-|${LOAD_NAMESPACE}`));
  await expect(navigation.getByRole('link', { name: 'Deployments' })).toBeVisible();
  await expect(navigation.getByRole('link', { name: /^(Nodes|Namespaces|Secrets)$/ })).toHaveCount(0);

  await main.getByRole('link', { name: /^Why\? search-/ }).click();
  await expect(main).toContainText(/may not list: .*nodes/);

  await page.getByRole('button', { name: 'Search' }).click();
  await page.keyboard.type('indexer');
  await expect(page.getByText('No name contains this text.')).toBeVisible();
  await page.keyboard.press('Escape');

  const go = (hash: string) => page.evaluate((to) => (location.hash = to), hash);
  await go(`#/deployments.apps/${SHOP}/checkout/rollout`);
  await expect(main.getByRole('table', { name: 'Pods over time' }).getByRole('rowheader')).toHaveCount(CHECKOUT_PODS);
  // This tab needs an access review, as the buttons do.
  await expect(main.getByRole('link', { name: 'Logs' })).toBeVisible();
  await expect(main.getByRole('button')).toHaveCount(0);

  for (const view of [`#/deployments.apps/${LOAD_NAMESPACE}/indexer/relations`, '#/nodes', '#/secrets']) {
    await go(view);
    await expect(main.getByRole('alert')).toContainText(new RegExp(`${/\w+/.exec(view)![0]}.* is forbidden`));
  }
});

test('a lost server shows as such, and the page resumes by itself', async ({ page, openWithToken, ns }) => {
  await openWithToken(await tokenFor('view', ns), '#/configmaps');
  const connection = page.getByRole('status', { name: 'Connection' });
  await expect(page.getByRole('link', { name: 'kube-root-ca.crt' })).toBeVisible();
  try {
    process.kill(processId('server-1'), 'SIGKILL');
    await expect(connection).toContainText('Connection lost');
  } finally {
    await up();
  }
  await apply([object('v1', 'ConfigMap', 'afterwards', {}, ns)]);
  await expect(page.getByRole('link', { name: 'afterwards' })).toBeVisible();
  await expect(connection).toHaveText('Live');
});
