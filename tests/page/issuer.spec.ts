// Signing in with OpenID Connect on the API port.

import type { Page } from '@playwright/test';
import { expect, test } from './harness/fixtures';
import { administer, ISSUER_PAGE, startIssuer } from './harness/issuer';
import { DIST } from './harness/settings';

test.skip(!!DIST, 'Playwright cannot replace the page after a redirect');

let stop: (() => Promise<void>) | undefined;
test.beforeAll(async () => {
  stop = await startIssuer();
  for (const name of ['ours', 'theirs']) {
    await administer(`create namespace ${name}`);
    await administer(`create configmap of-${name} -n ${name}`);
  }
  await administer('create rolebinding staff --clusterrole view --group login:staff -n ours');
});
test.afterAll(() => stop?.());

/** Leaves the page for the issuer's form. Returns the address of the authorization request. */
async function begin(page: Page, view = ''): Promise<URL> {
  await page.goto(ISSUER_PAGE + view);
  const request = page.waitForRequest(/[?&]code_challenge=/);
  await page.getByRole('button', { name: 'Continue with localhost' }).click();
  await expect(page.getByPlaceholder('Enter any login')).toBeVisible();
  return new URL((await request).url());
}

/** Fills in the issuer's forms. Returns the address of the callback. */
async function logIn(page: Page): Promise<string> {
  await page.getByPlaceholder('Enter any login').fill('ann');
  await page.getByPlaceholder('and password').fill('any');
  await page.getByRole('button', { name: 'Sign-in' }).click();
  const callback = page.waitForRequest(/\/ui\/\?code=/);
  await page.getByRole('button', { name: 'Continue', exact: true }).click();
  return (await callback).url();
}

async function expectSignedOut(page: Page) {
  await expect(page.getByLabel('Token')).toBeVisible();
  expect(await page.context().cookies(ISSUER_PAGE)).toEqual([]);
}

test('a user of an issuer signs in, sees only what the role allows, and signs out', async ({ page }) => {
  await begin(page, '#/configmaps');
  await logIn(page);
  await expect(page.getByText('ann@example.com', { exact: true })).toHaveAttribute('title', /login:staff/);
  await expect(page).toHaveURL(`${ISSUER_PAGE}#/configmaps`);

  await expect(page.getByRole('combobox', { name: 'Namespace' }).getByRole('option')).toHaveText(['ours']);
  await expect(page.getByRole('link', { name: 'of-ours' })).toBeVisible();
  for (const view of ['#/configmaps/theirs/of-theirs/yaml', '#/secrets']) {
    await page.evaluate((hash) => (location.hash = hash), view);
    const refusal = new RegExp(`${/\w+/.exec(view)![0]}.* is forbidden`);
    await expect(page.getByRole('main').getByRole('alert').first()).toContainText(refusal);
  }

  await page.reload();
  await page.getByRole('button', { name: 'Sign out' }).click();
  await expectSignedOut(page);
});

test('a callback with a foreign state starts no session', async ({ page }) => {
  // The code fits the page's verifier, so only the check of the state can refuse it.
  const request = await begin(page);
  request.searchParams.set('state', 'foreign');
  await page.goto(request.href);
  const callback = await logIn(page);
  await expect(page.getByRole('alert')).toContainText('belongs to another sign-in');
  await expectSignedOut(page);

  // The code is still unused, and now the tab expects none.
  await page.goto(callback);
  await expectSignedOut(page);
});

test('a callback with a replayed state starts no session', async ({ page }) => {
  const request = await begin(page);
  const callback = await logIn(page);
  await page.getByRole('button', { name: 'Sign out' }).click();
  await expectSignedOut(page);

  // The issuer still knows the user, and answers the old request with a new code.
  for (const address of [request.href, callback]) {
    await page.goto(address);
    await expectSignedOut(page);
  }
});
