<!-- @component An object as YAML. Users who may update it can edit it; the server checks the text before it is saved. -->
<script lang="ts">
  import { can } from '../api/access.svelte';
  import { messageOf } from '../api/http';
  import type { TabProps } from '../object/tabs';
  import Notice from '../ui/Notice.svelte';
  import Diff from './Diff.svelte';
  import { Draft, readYaml } from './edit/draft.svelte';
  import Editor from './edit/Editor.svelte';
  import { without } from './edit/yaml';

  let { target, object, absent }: TabProps = $props();
  let yaml = $state('');
  let error = $state('');
  let draft = $state.raw<Draft>();
  let isRevealed = $state(false);
  let wasSaved = $state(false);
  const isHidden = $derived(target.kind.id === 'secrets' && !isRevealed);
  const isChanged = $derived(!!draft && draft.text !== draft.base);

  $effect(() => {
    void object;
    if (draft || isHidden || absent) return;
    const abort = new AbortController();
    readYaml(target, abort.signal).then(
      (read) => ([yaml, error] = [read, '']),
      (thrown) => abort.signal.aborted || (error = messageOf(thrown)),
    );
    return () => abort.abort();
  });

  function begin() {
    [draft, wasSaved] = [new Draft(target, yaml), false];
  }

  async function save() {
    wasSaved = await draft!.save();
    if (wasSaved) draft = undefined;
  }

  /** Asks before a link leads away from an unsaved text. */
  function guard(event: MouseEvent) {
    const isLink = (event.target as Element).closest('a');
    if (isChanged && isLink && !confirm('Discard your changes?')) event.preventDefault();
  }
</script>

<svelte:window onbeforeunload={(event) => isChanged && event.preventDefault()} onclickcapture={guard} />

{#if error}<Notice>{error}</Notice>{/if}
{#if wasSaved}<Notice tone="good">Saved. The history can undo it.</Notice>{/if}
<section class="card">
  <header>
    <h2>{draft?.review ? 'Review your change' : 'YAML'}</h2>
    <div class="row push">
      {#if draft?.conflict}
        <button onclick={() => draft!.resolve(draft!.conflict!)}>Discard my changes</button>
        <button onclick={() => draft!.resolve(draft!.text)}>Keep my text</button>
      {:else if draft?.review}
        <button onclick={() => (draft!.review = undefined)}>Back</button>
        <button class="primary" disabled={draft.isBusy || draft.review.text === draft.base} onclick={save}>Save</button>
      {:else if draft}
        <button onclick={() => (draft = undefined)}>Cancel</button>
        <button class="primary" disabled={draft.isBusy || !isChanged} onclick={draft.check}>Review</button>
      {:else if isHidden}
        <button onclick={() => (isRevealed = true)}>Show secret data</button>
      {:else if yaml && !absent && can('update', target.kind, target)}
        <button onclick={begin}>Edit</button>
      {/if}
    </div>
  </header>
  {#if draft?.conflict}
    <div class="body stack">
      <Notice>Another writer has changed the same lines meanwhile. Nothing was saved. This is the other change:</Notice>
      <Diff before={draft.base} after={draft.conflict} />
    </div>
  {:else if draft?.review}
    <div class="body stack">
      {#if draft.review.wasMerged}
        <Notice tone="warn">
          Another writer has changed other lines meanwhile. Your text now has that change, too.
        </Notice>
      {/if}
      {#if draft.review.warnings}<Notice tone="warn">{draft.review.warnings}</Notice>{/if}
      {#if draft.review.text === draft.base}
        <p>The server accepts the text, but it changes nothing.</p>
      {:else}
        <p>The server accepts the text. With its defaults, this is the difference:</p>
        <Diff before={draft.base} after={draft.review.text} />
      {/if}
    </div>
  {:else if draft}
    <Editor bind:text={draft.text} problems={draft.problems} readonly={draft.isBusy} />
  {:else if isHidden}
    <p class="empty">The text contains the Secret's data.</p>
  {:else if yaml}
    <Editor text={without(yaml, ['metadata.managedFields'])} readonly />
  {/if}
</section>
