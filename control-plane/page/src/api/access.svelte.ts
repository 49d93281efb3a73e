// Asks the server what the caller may do. The answers only hide controls; the server checks each request itself.

import { request } from './http';
import type { Kind } from './objects';

/** An answer is asked for again when it is used after this time. */
export const ACCESS_MAX_AGE_MS = 60_000;
/** Time until a review that failed is sent again. */
const ACCESS_RETRY_MS = 2000;

export interface Scope {
  namespace?: string;
  name?: string;
  subresource?: string;
}

type Resource = Pick<Kind, 'group' | 'resource'>;

interface Review {
  askedMs: number;
  answer: Promise<boolean>;
  allowed?: boolean;
}

const reviews = new Map<string, Review>();
let answers = $state(0);

function review(verb: string, { group, resource }: Resource, { namespace, name, subresource }: Scope) {
  const resourceAttributes = { verb, group, resource, namespace, name, subresource };
  const key = JSON.stringify(resourceAttributes);
  const known = reviews.get(key);
  if (known && Date.now() - known.askedMs < ACCESS_MAX_AGE_MS) return known;
  const answer = request<{ status: { allowed?: boolean } }>('/apis/authorization.k8s.io/v1/selfsubjectaccessreviews', {
    method: 'POST',
    body: { apiVersion: 'authorization.k8s.io/v1', kind: 'SelfSubjectAccessReview', spec: { resourceAttributes } },
  }).then(
    ({ status }) => {
      entry.allowed = !!status.allowed;
      answers++;
      return entry.allowed;
    },
    (error) => {
      // The next use after a pause asks again.
      entry.askedMs = Date.now() - ACCESS_MAX_AGE_MS + ACCESS_RETRY_MS;
      setTimeout(() => answers++, ACCESS_RETRY_MS);
      throw error;
    },
  );
  answer.catch(() => {});
  const entry: Review = { askedMs: Date.now(), answer, allowed: known?.allowed };
  reviews.set(key, entry);
  return entry;
}

/** Reactive: false until the server has answered. For `{#if can('patch', kind, target)}`. */
export function can(verb: string, kind: Resource, scope: Scope = {}): boolean {
  void answers;
  return !!review(verb, kind, scope).allowed;
}

/** Resolves to the server's answer, or fails if there is none. */
export function allowed(verb: string, kind: Resource, scope: Scope = {}): Promise<boolean> {
  return review(verb, kind, scope).answer;
}
