// One edit of an object: check on the server, review, save. A write never replaces a change that the user has not seen.

import { ApiError, FIELD_MANAGER, messageOf, send, type Options } from '../../api/http';
import { objectPath, type Target } from '../../api/objects';
import { WRITE_ATTEMPTS_MAX } from '../limits';
import { merge } from '../lines';
import { problems, snapshot, withVersion, type Problem } from './yaml';

const YAML = 'application/yaml';

/** Returns the response to a request that changes nothing, as YAML. An error would be YAML too, so that is asked for again as JSON. */
async function asYaml(target: Target, options: Options): Promise<Response> {
  return send(objectPath(target), { ...options, accept: YAML }).catch(async (error) => {
    await send(objectPath(target), options);
    throw error;
  });
}

export async function readYaml(target: Target, signal?: AbortSignal): Promise<string> {
  return (await asYaml(target, { signal })).text();
}

export class Draft {
  /** The object as the edit began, or as it was last merged. */
  base = $state('');
  text = $state('');
  problems = $state.raw<Problem[]>([]);
  /** The object as the server would store it, with the server's warnings. */
  review = $state.raw<{ text: string; warnings: string; wasMerged: boolean }>();
  /** The present object, if another writer has changed the same lines. */
  conflict = $state<string>();
  isBusy = $state(false);
  #target: Target;

  constructor(target: Target, yaml: string) {
    this.#target = target;
    this.text = this.base = this.#snapshot(yaml).text;
  }

  /** Lets the server check the text without storing it. */
  check = () => this.#submit(true);

  /** Stores the reviewed text. Resolves to false if it needs another look. */
  save = () => this.#submit(false);

  /** Continues after a conflict with one of the two texts. */
  resolve(text: string) {
    [this.base, this.text, this.conflict] = [this.conflict!, text, undefined];
  }

  #snapshot(yaml: string) {
    return snapshot(yaml, this.#target.kind.subresources.includes('status'));
  }

  async #submit(isDryRun: boolean): Promise<boolean> {
    [this.isBusy, this.problems] = [true, []];
    try {
      return await this.#write(isDryRun);
    } catch (error) {
      this.review = undefined;
      this.problems = problems(this.text, messageOf(error), error instanceof ApiError ? error.status : undefined);
      return false;
    } finally {
      this.isBusy = false;
    }
  }

  async #write(isDryRun: boolean): Promise<boolean> {
    let wasMerged = false;
    for (let attempt = 1; ; attempt++) {
      const live = this.#snapshot(await readYaml(this.#target));
      if (live.text !== this.base) {
        const merged = merge(this.base, this.text, live.text);
        if (merged === undefined) {
          [this.conflict, this.review] = [live.text, undefined];
          return false;
        }
        [this.base, this.text, wasMerged, isDryRun] = [live.text, merged, true, true];
      }
      const query = { fieldManager: FIELD_MANAGER, fieldValidation: 'Strict', dryRun: isDryRun ? 'All' : '' };
      const body = withVersion(this.text, live.resourceVersion);
      const write = { method: 'PUT', contentType: YAML, body, query };
      try {
        if (!isDryRun) return (await send(objectPath(this.#target), write)).ok;
        const response = await asYaml(this.#target, write);
        const warnings = (response.headers.get('Warning') ?? '').replaceAll('299 - ', '');
        this.review = { text: this.#snapshot(await response.text()).text, warnings, wasMerged };
        return false;
      } catch (error) {
        if (!(error instanceof ApiError && error.code === 409) || attempt === WRITE_ATTEMPTS_MAX) throw error;
      }
    }
  }
}
