// The history of an object, and undo.

import { apply, json, tokenFor, trireme } from './harness/cluster';
import { expect, expectAccessible, screenshot, test } from './harness/fixtures';
import { deployment, hollow, namespace } from './harness/load';

test('history shows who changed what, and undo reverts it', async ({ page, open, load: _ }) => {
  const run = (line: string) => trireme(`${line} -n billing`);
  await run('delete deployment invoices --ignore-not-found').catch(() => {});
  await apply([namespace('billing'), deployment('billing', 'invoices', 3, hollow('invoices:2.3'))]);
  await run('scale deployment/invoices --replicas 6');
  await run('set env deployment/invoices CURRENCY=EUR');
  await run('set resources deployment/invoices --requests cpu=250m,memory=512Mi');
  // An object does not tell the manager of its second write within one second, so this write has another one.
  await run('set image deployment/invoices main=invoices:2.4 --field-manager release');
  await open('#/deployments.apps/billing/invoices/history');

  const rows = page.getByRole('table', { name: 'Changes' }).getByRole('row');
  const told = (await json('history deployment/invoices -n billing')).at(-1);
  for (const text of [
    told.user,
    told.manager,
    told.revision,
    told.differences[0].path,
    'invoices:2.3',
    'invoices:2.4',
  ]) {
    expect(text).toBeTruthy();
    await expect(rows.nth(1)).toContainText(`${text}`);
  }
  await expect(rows.nth(5)).toContainText('Created');
  await expectAccessible(page);
  await screenshot(page, 'history');

  const dialog = page.getByRole('dialog');
  await page.getByRole('button', { name: 'Undo' }).click();
  await expect(dialog).toContainText(/invoices:2.4\s*→\s*invoices:2.3/);
  await dialog.getByRole('button', { name: 'Undo' }).click();
  await expect(rows.nth(1)).toContainText('trireme-page');
  const spec = async () => (await json('get deployment/invoices -n billing')).spec;
  expect((await spec()).template.spec.containers[0].image).toBe('invoices:2.3');

  await rows.nth(6).getByRole('button', { name: 'Return to this' }).click();
  await dialog.getByRole('button', { name: 'Return to this' }).click();
  await expect.poll(async () => (await spec()).replicas).toBe(3);
});

test('undo does not overwrite a change that the user has not seen', async ({ page, open, ns }) => {
  await trireme(`create configmap settings -n ${ns} --from-literal mode=a`);
  const set = (mode: string) => trireme(`patch configmap settings -n ${ns} -p {"data":{"mode":"${mode}"}}`);
  await set('b');
  await open(`#/configmaps/${ns}/settings/history`);
  await page.getByRole('button', { name: 'Undo' }).click();
  await set('c');
  await expect(page.getByRole('row', { includeHidden: true })).toHaveCount(4);
  await page.getByRole('dialog').getByRole('button', { name: 'Undo' }).click();
  await expect(page.getByRole('alert')).toContainText('was changed meanwhile');
  expect((await json(`get configmap settings -n ${ns}`)).data.mode).toBe('c');
});

test('a deleted Secret comes back, and its data stays hidden', async ({ page, openWithToken, ns }) => {
  await trireme(`create secret generic login -n ${ns} --from-literal password=first`);
  await trireme(`patch secret login -n ${ns} -p {"stringData":{"password":"second"}}`);
  await openWithToken(await tokenFor('edit', ns), `#/secrets/${ns}/login/history`);
  await expect(page.getByRole('row').nth(1)).toContainText('(hidden)');
  expect(await page.content()).not.toContain(btoa('second'));

  await trireme(`delete secret login -n ${ns}`);
  await expect(page.getByRole('row').nth(1)).toContainText('Deleted');
  await page.reload();
  await page.getByRole('button', { name: 'Undo' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Undo' }).click();
  await expect(page.getByRole('row').nth(1)).toContainText('Created');
  expect((await json(`get secret login -n ${ns}`)).data.password).toBe(btoa('second'));
});
