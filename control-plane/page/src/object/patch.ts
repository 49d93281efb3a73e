// Changes fields of an object.

import { FIELD_MANAGER, MERGE_PATCH, request } from '../api/http';
import { objectPath, type Target } from '../api/objects';

export function patch(target: Target, contentType: string, body: unknown, subresource = ''): Promise<unknown> {
  const query = { fieldManager: FIELD_MANAGER };
  return request(objectPath(target, subresource), { method: 'PATCH', contentType, body, query });
}

export function mergePatch(target: Target, body: object, subresource = ''): Promise<unknown> {
  return patch(target, MERGE_PATCH, body, subresource);
}
