// The map of an object's relations.

import { apply, trireme } from './harness/cluster';
import { expect, expectAccessible, screenshot, test } from './harness/fixtures';
import { deployment, hollow } from './harness/load';
import { CHECKOUT_PODS, openShop, SHOP } from './harness/shop';

test.beforeAll(openShop);

test('the map has all relations, and a group opens by keyboard', async ({ page, open, load: _ }) => {
  await open(`#/deployments.apps/${SHOP}/checkout/relations`);
  const map = page.getByRole('group', { name: 'Map' });
  const table = page.getByRole('table', { name: 'Relations' });
  for (const name of [
    /Ingress storefront.* routes Service checkout/,
    /Service checkout.* selects Deployment checkout/,
    /NetworkPolicy open-checkout.* restricts Deployment checkout/,
    /PodDisruptionBudget checkout.* protects Deployment checkout/,
    /Deployment checkout.* owns ReplicaSet checkout-/,
    /uses ConfigMap settings/,
    /uses Secret payment-keys Missing/,
    new RegExp(`ReplicaSet.* owns ${CHECKOUT_PODS} Pods`),
  ]) {
    await expect(table.getByRole('row', { name })).toHaveCount(1);
  }
  await expect(map).not.toContainText('stock');

  const members = map.getByRole('listitem');
  await expect(members).toHaveCount(0);
  await map.getByRole('button', { name: `${CHECKOUT_PODS} Pods` }).press('Enter');
  await expect(members).toHaveCount(CHECKOUT_PODS);
  await screenshot(page, 'relations');
  await expectAccessible(page);

  await map.getByRole('link', { name: 'ConfigMap settings' }).press('Enter');
  await expect(page.getByRole('heading', { level: 1 })).toHaveText('settings');
  await expect(map.getByRole('link', { name: 'Deployment checkout' })).toBeVisible();
});

test('the map follows the cluster, and many pods become a group', async ({ page, open, ns }) => {
  await apply([deployment(ns, 'web', 2, hollow('web:1'))]);
  await open(`#/deployments.apps/${ns}/web/relations`);
  const map = page.getByRole('group', { name: 'Map' });
  await expect(map.getByRole('link', { name: /^Pod web-/ })).toHaveCount(2);

  await page.getByRole('button', { name: 'Scale' }).click();
  await page.getByLabel('Replicas').fill('8');
  await expectAccessible(page);
  await page.getByLabel('Replicas').press('Enter');
  await expect(map.getByRole('button', { name: '8 Pods 8 healthy' })).toBeVisible();
  await expect(map.getByRole('link', { name: /^Pod web-/ })).toHaveCount(0);
  expect(await trireme(`get deployment web -n ${ns} -o jsonpath={.spec.replicas}`)).toBe('8');
});
