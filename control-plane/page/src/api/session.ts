// Signs in and out, and keeps the page key that every request must carry.

import { ISSUER_PATH, KEY_HEADER, KEY_PROTOCOL, SESSION_PATH } from './protocol';
import type { IssuerLogin, Session, SignIn } from './protocol';

const KEY_ITEM = 'trireme.key';
const LOGIN_ITEM = 'trireme.login';
const SECRET_BYTES = 32;

/** `trireme ui` answers this path itself. `POST` exchanges its one-time code for a page key, and `DELETE` ends that key. */
const LOCAL_SESSION_PATH = '/ui/local/session';
const LOCAL_CODE = /^#code=([\w-]+)$/;

/** A code flow that this tab has begun. */
interface PendingLogin {
  issuer: string;
  state: string;
  verifier: string;
  /** The view to return to. */
  fragment: string;
}

function base64url(bytes: Uint8Array): string {
  return btoa(String.fromCharCode(...bytes))
    .replace(/\+/g, '-')
    .replace(/\//g, '_')
    .replace(/=/g, '');
}

function secret(): string {
  return base64url(crypto.getRandomValues(new Uint8Array(SECRET_BYTES)));
}

function pageKey(): string {
  const key = localStorage.getItem(KEY_ITEM) ?? secret();
  localStorage.setItem(KEY_ITEM, key);
  return key;
}

/** Returns the headers for every `fetch`. */
export function keyHeaders(): Record<string, string> {
  return { [KEY_HEADER]: pageKey() };
}

/** Returns the subprotocol that every WebSocket offers after its real one. */
export function keyProtocol(): string {
  return KEY_PROTOCOL + pageKey();
}

async function call<T>(method: string, path: string, body?: SignIn): Promise<T> {
  const headers = { ...keyHeaders(), 'Content-Type': 'application/json' };
  const response = await fetch(path, { method, headers, body: body ? JSON.stringify(body) : null });
  if (response.ok) return (await response.json()) as T;
  const status = (await response.json().catch(() => ({}))) as { message?: string };
  throw new Error(status.message ?? `the server responds with the status ${response.status}`);
}

/** Returns true if `trireme ui` serves the page. A server's own port always has TLS. */
export function isLocal(): boolean {
  return location.protocol === 'http:';
}

/** Exchanges the code in the address, if there is one. A used code does not end a session that this browser has. */
async function exchangeLocalCode() {
  // A new address in an open tab changes only the fragment.
  onhashchange = () => LOCAL_CODE.test(location.hash) && location.reload();
  const code = LOCAL_CODE.exec(location.hash)?.[1];
  if (code) {
    location.replace('#/');
    const response = await fetch(LOCAL_SESSION_PATH, { method: 'POST', headers: { [KEY_HEADER]: code } });
    if (response.ok) localStorage.setItem(KEY_ITEM, (await response.json()).session);
  }
}

function redirectUri(): string {
  return `${location.origin}/ui/`;
}

/**
 * Returns the session. Completes a code flow first, if the issuer has just sent the browser back.
 * Calls `meanwhile` if it only reads a session that this browser may have.
 */
export async function loadSession(meanwhile?: () => void): Promise<Session> {
  if (isLocal()) await exchangeLocalCode();
  const answer = new URLSearchParams(location.search);
  const pending = sessionStorage.getItem(LOGIN_ITEM);
  if (pending === null || !answer.has('state')) {
    const hasKey = localStorage.getItem(KEY_ITEM) !== null;
    const session = call<Session>('GET', SESSION_PATH);
    if (hasKey) meanwhile?.();
    return session;
  }
  sessionStorage.removeItem(LOGIN_ITEM);
  const { issuer, state, verifier, fragment } = JSON.parse(pending) as PendingLogin;
  // Neither step adds an entry to the browser's history, where the code would stay.
  history.replaceState(null, '', '/ui/');
  if (fragment !== '') location.replace(fragment);
  if (answer.get('state') !== state || (answer.get('iss') ?? issuer) !== issuer) {
    throw new Error('the answer belongs to another sign-in; sign in again');
  }
  const code = answer.get('code');
  if (code === null) throw new Error(`${issuer} refused: ${answer.get('error_description') ?? answer.get('error')}`);
  return call('POST', SESSION_PATH, { issuer, code, verifier, redirectUri: redirectUri() });
}

export function signInWithToken(token: string): Promise<Session> {
  return call('POST', SESSION_PATH, { token: token.trim() });
}

/** Sends the browser to the issuer. {@link loadSession} continues when it returns. */
export async function signInWithIssuer(issuer: string): Promise<void> {
  const login = await call<IssuerLogin>('GET', `${ISSUER_PATH}?${new URLSearchParams({ issuer })}`);
  const pending: PendingLogin = { issuer, state: secret(), verifier: secret(), fragment: location.hash };
  const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(pending.verifier));
  const url = new URL(login.authorizationEndpoint);
  const parameters = {
    response_type: 'code',
    client_id: login.clientId,
    redirect_uri: redirectUri(),
    scope: login.scope,
    state: pending.state,
    code_challenge: base64url(new Uint8Array(digest)),
    code_challenge_method: 'S256',
  };
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
  sessionStorage.setItem(LOGIN_ITEM, JSON.stringify(pending));
  location.assign(url);
}

/** Signs out. The key goes too, so a copy of the cookie is useless afterwards. */
export async function signOut(): Promise<Session> {
  try {
    return await call('DELETE', isLocal() ? LOCAL_SESSION_PATH : SESSION_PATH);
  } finally {
    localStorage.removeItem(KEY_ITEM);
  }
}

/** Calls `signedOut` when another tab signs out. Returns a function that ends this. */
export function onSignOut(signedOut: () => void): () => void {
  const changed = ({ key, newValue }: StorageEvent) => key === KEY_ITEM && newValue === null && signedOut();
  addEventListener('storage', changed);
  return () => removeEventListener('storage', changed);
}
