<!-- @component The changes of an object: who, when, the difference, and undo. -->
<script lang="ts">
  import { messageOf } from '../api/http';
  import type { TabProps } from '../object/tabs';
  import Age from '../ui/Age.svelte';
  import Notice from '../ui/Notice.svelte';
  import { changes, living, type Version } from './history/changes';
  import Differences from './history/Differences.svelte';
  import { chosen } from './history/rules';
  import { readVersions } from './history/read';
  import Undo from './history/Undo.svelte';
  import { HISTORY_CHANGES } from './limits';

  /** Kinds whose deletion takes other objects with it. The command line restores those, too. */
  const HOLDERS = ['namespaces', 'customresourcedefinitions.apiextensions.k8s.io'];
  const ACTIONS = { created: 'Created', deleted: 'Deleted', existed: 'Oldest state that the store still has' };

  let { target, object, absent }: TabProps = $props();
  let versions = $state.raw<Version[]>();
  let wanted = $state(HISTORY_CHANGES);
  let error = $state('');

  const all = $derived(changes(versions ?? []));
  const live = $derived(living(versions?.[0]));
  const isEnding = $derived(!live && !!versions?.[0]?.object);
  const isHolderGone = $derived(!live && HOLDERS.includes(target.kind.id));
  const isUndoable = $derived(!isEnding && !isHolderGone);
  /** Stays the same while only the status changes. */
  const signature = $derived(
    JSON.stringify([target, absent, object.metadata.uid, object.metadata.deletionTimestamp, chosen(object)]),
  );

  $effect(() => {
    void signature;
    const [abort, count] = [new AbortController(), wanted];
    queueMicrotask(() =>
      readVersions(target, count, abort.signal).then(
        (read) => ([versions, error] = [read, '']),
        (thrown) => abort.signal.aborted || (error = messageOf(thrown)),
      ),
    );
    return () => abort.abort();
  });
</script>

{#if error}<Notice>{error}</Notice>{/if}
{#if all.length && isEnding}
  <Notice tone="warn">
    The object is still being deleted. It can be restored when it is gone. The data of a volume stays only if its policy
    is Retain by then.
  </Notice>
{:else if all.length && isHolderGone}
  <Notice tone="warn">
    This command restores it with its content: <code>trireme undo {target.kind.id}/{target.name}</code>
  </Notice>
{/if}
<section class="card">
  <header>
    <h2>History</h2>
    <span class="muted">Newest first, without changes of the status</span>
    {#if all[0]?.before && isUndoable}
      <div class="push"><Undo label="Undo last change" {target} {live} wanted={all[0].before} /></div>
    {/if}
  </header>
  {#if all.length}
    <table aria-label="Changes">
      <thead>
        <tr><th>When</th><th>Who</th><th class="wide">Change</th><th class="number">Revision</th><td></td></tr>
      </thead>
      <tbody>
        {#each all.slice(0, wanted) as change, position (change.revision)}
          <tr>
            <td>
              {#if change.time}<Age since={change.time} suffix=" ago" />{:else}<span class="muted">unknown</span>{/if}
            </td>
            <td class="who wrap">
              {change.user ?? ''}
              <div class={{ muted: change.user || !change.manager }}>
                {change.manager ?? (change.user ? '' : 'unknown')}
              </div>
            </td>
            <td>
              {#if change.action === 'changed'}<Differences differences={change.differences} />
              {:else}{ACTIONS[change.action]}{/if}
            </td>
            <td class="number muted">{change.revision}</td>
            <td class="number">
              {#if position && change.after && isUndoable}
                <Undo label="Return to this" {target} {live} wanted={change.after} />
              {/if}
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
    {#if all.length > wanted}
      <p class="body"><button onclick={() => (wanted += HISTORY_CHANGES)}>Show older changes</button></p>
    {/if}
  {:else if !error}
    <p class="empty">
      {versions ? 'The store has no trace of this object. Older states are only in backups.' : 'Loading…'}
    </p>
  {/if}
</section>

<style>
  .wide {
    width: 100%;
  }

  .who {
    min-width: 11rem;
  }
</style>
