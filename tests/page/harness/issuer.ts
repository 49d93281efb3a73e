// An OpenID Connect issuer, and a server that trusts it. The server is a cluster of its own, because `trireme up` takes no issuers.

import { expect } from '@playwright/test';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import Provider from 'oidc-provider';
import { start, trireme } from './cluster';
import { BASE_PORT, RESULTS } from './settings';

const FOLDER = join(RESULTS, 'issuer');
const [API, PEER] = [`127.0.0.1:${BASE_PORT - 2}`, `127.0.0.1:${BASE_PORT - 1}`];
const CLIENT = 'trireme';

/** Address of the page on this server's API port. */
export const ISSUER_PAGE = `https://${API}/ui/`;

/** Runs the command line as administrator of this server. */
export const administer = (line: string) =>
  trireme(['--kubeconfig', join(FOLDER, 'server', 'admin.kubeconfig'), ...line.split(' ')]);

function certificate() {
  // The default configuration makes an authority, which rustls refuses as a server's certificate.
  const words = 'req -x509 -config /dev/null -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=localhost';
  execFileSync('openssl', [...words.split(' '), '-addext', 'subjectAltName=DNS:localhost'], {
    cwd: FOLDER,
    stdio: 'pipe',
  });
  const read = (name: string) => readFileSync(join(FOLDER, name), 'utf8');
  return { key: read('key.pem'), cert: read('cert.pem') };
}

/** Starts the issuer. Its form takes any password, and each user is in the group `staff`. */
async function startProvider() {
  const tls = certificate();
  const site = createServer(tls);
  await new Promise<void>((done) => site.listen(0, '127.0.0.1', done).unref());
  // Another host name than the page's, so the browser returns from another site.
  const url = `https://localhost:${(site.address() as AddressInfo).port}`;
  const provider = new Provider(url, {
    clients: [{ client_id: CLIENT, token_endpoint_auth_method: 'none', redirect_uris: [ISSUER_PAGE] }],
    pkce: { required: () => true },
    claims: { email: ['email', 'email_verified'], groups: ['groups'] },
    // The server reads claims only from the ID token.
    conformIdTokenClaims: false,
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: ['staff'] }),
    }),
  });
  // The forms would load a font from the internet.
  provider.use(async (context, next) => {
    await next();
    if (typeof context.body === 'string') context.body = context.body.replace(/@import .*/, '');
  });
  site.on('request', provider.callback());
  return { site, issuer: { url, audiences: [CLIENT], certificateAuthority: tls.cert } };
}

/** Starts issuer and server, with the mappings of docs/ACCESS.md. Returns a function that stops both. */
export async function startIssuer(): Promise<() => Promise<void>> {
  rmSync(FOLDER, { recursive: true, force: true });
  mkdirSync(FOLDER, { recursive: true });
  const { site, issuer } = await startProvider();
  const claimMappings = { username: { claim: 'email', prefix: '' }, groups: { claim: 'groups', prefix: 'login:' } };
  const type = { apiVersion: 'apiserver.config.k8s.io/v1', kind: 'AuthenticationConfiguration' };
  const file = join(FOLDER, 'authentication.json');
  writeFileSync(file, JSON.stringify({ ...type, jwt: [{ issuer, claimMappings }] }));
  const words = `server --cluster-init --name server-1 --listen ${API} --peer-listen ${PEER}`.split(' ');
  const paths = ['--data-dir', join(FOLDER, 'server'), '--authentication-config', file];
  const server = start([...words, ...paths], { TRIREME_LOG: 'warn' });
  async function stop() {
    site.close().closeAllConnections();
    server.stop();
    await server.ended;
  }
  try {
    await expect.poll(() => administer('get clusterrole view -o name').catch(String)).toMatch(/^clusterrole\S*\/view$/);
  } catch (error) {
    await stop();
    throw error;
  }
  return stop;
}
