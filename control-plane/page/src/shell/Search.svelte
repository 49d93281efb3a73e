<!-- @component Finds kinds and objects by name. The keys `/` and Ctrl-K open it. -->
<script lang="ts">
  import { discovery } from '../api/discovery.svelte';
  import { messageOf } from '../api/http';
  import type { Found } from '../api/protocol';
  import { pause } from '../api/resume';
  import { firstFrame } from '../api/stream';
  import { number, plural } from '../format';
  import { router } from '../router.svelte';
  import { listHref, refHref } from '../routes';
  import Mark from '../ui/Mark.svelte';
  import { HEALTH_TONES, type Tone } from '../ui/tone';

  const TYPING_PAUSE_MS = 120;
  const KINDS_MAX = 3;
  const OBJECTS_MAX = 10;

  let dialog: HTMLDialogElement;
  let text = $state('');
  let found = $state.raw<Found>();
  let error = $state('');
  let chosen = $state(0);
  const word = $derived(text.trim().toLowerCase());

  const results: { href: string; name: string; place: string; tone?: Tone; status?: string }[] = $derived([
    ...discovery.kinds
      .filter(({ resource, shortNames }) => word.length > 1 && (resource.startsWith(word) || shortNames.includes(word)))
      .slice(0, KINDS_MAX)
      .map(({ id, kind, group }) => ({
        href: listHref(id),
        name: plural(kind),
        place: group ? `Kind in ${group}` : 'Kind',
      })),
    ...(found?.objects ?? []).slice(0, OBJECTS_MAX).map((object) => ({
      href: refHref(object),
      name: object.name,
      place: object.namespace ? `${object.kind} in ${object.namespace}` : object.kind,
      tone: HEALTH_TONES[object.health],
      status: object.status,
    })),
  ]);

  $effect(() => {
    const abort = new AbortController();
    const query = { find: word };
    chosen = 0;
    error = '';
    found = undefined;
    if (word) {
      pause(TYPING_PAUSE_MS, abort.signal)
        .then(() => firstFrame(query, abort.signal))
        .then(
          (frame) => abort.signal.aborted || (found = frame.found),
          (thrown) => abort.signal.aborted || (error = messageOf(thrown)),
        );
    }
    return () => abort.abort();
  });

  function open() {
    text = '';
    dialog.showModal();
  }

  function shortcut(event: KeyboardEvent) {
    // Fields and the terminal need these keys themselves.
    if ((event.target as Element).closest('input, textarea, select, dialog, [role="application"], [role="textbox"]'))
      return;
    if (event.key !== '/' && !(event.key === 'k' && (event.ctrlKey || event.metaKey))) return;
    event.preventDefault();
    open();
  }

  function go(href: string) {
    dialog.close();
    router.go(href);
  }

  function move(event: KeyboardEvent) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!results.length || (!step && event.key !== 'Enter')) return;
    event.preventDefault();
    if (step) chosen = (chosen + step + results.length) % results.length;
    else go(results[chosen].href);
  }
</script>

<svelte:window onkeydown={shortcut} />

<button class="open muted" onclick={open}>Search <kbd aria-hidden="true">/</kbd></button>

<dialog bind:this={dialog} aria-label="Search" closedby="any">
  <input
    role="combobox"
    aria-label="Name of an object or kind"
    aria-controls="results"
    aria-expanded={results.length > 0}
    aria-activedescendant={results.length ? `result-${chosen}` : undefined}
    placeholder="Name of an object or kind"
    autocomplete="off"
    bind:value={text}
    onkeydown={move}
  />
  <div id="results" role="listbox" aria-label="Results" hidden={!results.length}>
    {#each results as { href, name, place, tone, status }, at}
      <a
        id="result-{at}"
        role="option"
        aria-selected={at === chosen}
        tabindex="-1"
        {href}
        onclick={() => dialog.close()}
      >
        <b>{name}</b> <span class="muted nowrap">{place}</span>
        {#if tone && status}<span class="push"><Mark {tone} text={status} /></span>{/if}
      </a>
    {/each}
  </div>
  <p class="more" role="status">
    {#if error}{error}{:else if !found}Searches all namespaces.{:else if found.total > OBJECTS_MAX}
      {OBJECTS_MAX} of {number(found.total)} objects. Type more of the name.
    {:else if results.length}↑ ↓ choose, Enter opens.{:else}No name contains this text.{/if}
  </p>
</dialog>

<style>
  .open {
    display: flex;
    align-items: center;
    justify-content: space-between;
    width: min(18rem, 30vw);
    border-color: var(--line);
    background: var(--bg);
    font-weight: 400;
  }

  dialog {
    width: min(42rem, 92vw);
    margin-top: 12vh;
    padding: 0;
  }

  input {
    width: 100%;
    padding: 14px var(--gap);
    border: 0;
    outline: 0;
    font-size: 0.9375rem;
  }

  #results {
    padding: 6px;
    border-top: 1px solid var(--line);
  }

  a {
    display: flex;
    gap: 10px;
    padding: 6px 10px;
    border-radius: var(--radius);
    color: inherit;
    text-decoration: none;
  }

  a:hover,
  [aria-selected='true'] {
    background: var(--accent-tint);
  }

  [aria-selected='true'] {
    box-shadow: inset 3px 0 var(--accent);
  }

  b {
    overflow: hidden;
    font-weight: 500;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
</style>
