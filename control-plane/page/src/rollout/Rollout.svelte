<!-- @component The tab with a workload's rollout: its state, the timeline of its pods, and its revisions. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { can } from '../api/access.svelte';
  import { JSON_PATCH } from '../api/http';
  import { collectionPath, selectorText, type ApiObject } from '../api/objects';
  import { watch, type Watched } from '../api/watch';
  import { number } from '../format';
  import Events from '../object/Events.svelte';
  import { patch } from '../object/patch';
  import type { TabProps } from '../object/tabs';
  import Age from '../ui/Age.svelte';
  import { clock } from '../ui/clock.svelte';
  import Confirm from '../ui/Confirm.svelte';
  import Mark from '../ui/Mark.svelte';
  import Cause from '../why/Cause.svelte';
  import { followLives, PODS_FOLLOWED_MAX } from './lives';
  import { counts, progress } from './progress';
  import { goBackPatch, revisionOf, revisions, type Revision } from './revisions';
  import { changeTimes, rows, samples, span, type Life, type Sample } from './timeline';
  import Timeline from './Timeline.svelte';

  /** A rollout without a change for this long shows the answer why. */
  const STALL_MS = 5000;
  const SAMPLES_KEPT_MAX = 2000;

  let { target, object }: TabProps = $props();
  let holders = $state.raw<Watched<ApiObject>>({});
  let followed = $state.raw<Watched<Life>>({});
  let counted = $state.raw<Sample[]>([]);

  const labelSelector = $derived(selectorText(object.spec.selector));
  const uid = $derived(object.metadata.uid);
  const { state: stage, tone, text } = $derived(progress(object));
  const { wanted, all, updated, available } = $derived(counts(object));
  const large = $derived(wanted > PODS_FOLLOWED_MAX);
  const history = $derived(revisions(uid, holders.items ?? []));

  $effect(() => {
    const resource = target.kind.id === 'deployments.apps' ? 'replicasets' : 'controllerrevisions';
    return watch(
      collectionPath({ ...target.kind, resource }, target.namespace),
      { labelSelector },
      (now) => (holders = now),
    );
  });

  $effect(() => {
    const selector = labelSelector;
    followed = {};
    if (!large) return untrack(() => followLives(target, selector, (now) => (followed = now)));
  });

  $effect(() => {
    if (!large) return;
    // The status does not tell which pods are available. The new ones are the likely exceptions.
    const oldReady = Math.min(all - updated, available);
    const sample = { oldReady, newReady: available - oldReady, notReady: all - available };
    untrack(() => (counted = [...counted.slice(-SAMPLES_KEPT_MAX), { ...sample, at: clock.nowMs }]));
  });

  const lives = $derived(
    (followed.items ?? []).map((life) => {
      const revision = revisionOf(history, life.hash);
      return { ...life, revision: revision?.number, isNew: revision === history[0] };
    }),
  );
  const series = $derived(large ? counted : samples(lives));
  const times = $derived(large ? counted.map(({ at }) => at) : changeTimes(lives));
  const firstNewMs = $derived(
    Math.min(...lives.filter((life) => life.isNew && !life.gone).map(({ created }) => created)),
  );
  const settled = $derived(stage === 'Complete' && lives.every((life) => life.gone || !life.stopping));
  const range = $derived(
    span(times, isFinite(firstNewMs) ? firstNewMs : undefined, settled && times.length ? undefined : clock.nowMs),
  );
  const stalled = $derived(!settled && stage !== 'Paused' && clock.nowMs - Math.max(...times) > STALL_MS);

  const goBack = (revision: Revision) => patch(target, JSON_PATCH, goBackPatch(object, revision));
</script>

{#snippet back(revision: Revision, label: string)}
  {#if can('patch', target.kind, target)}
    <Confirm {label} title="Go back to revision {revision.number}" run={() => goBack(revision)}>
      <p class="wrap">
        A rollout replaces the pods of {target.name} with ones that run <code>{revision.images}</code>.
        {#if object.spec.paused}This also resumes the rollout.{/if}
      </p>
    </Confirm>
  {/if}
{/snippet}

{#if stalled}<Cause {target} tone={stage === 'Stuck' ? 'bad' : 'warn'} />{/if}

<section class="card" aria-label="Rollout">
  <header>
    <h2><Mark {tone} text={stage} /></h2>
    <span role="status" aria-label="Progress">{text}</span>
    {#if history[1]}<span class="push">
        {#key history[1].number}{@render back(history[1], 'Go back')}{/key}
      </span>{/if}
  </header>
  {#if followed.error}
    <p class="empty">{followed.error.message}</p>
  {:else}
    <Timeline namespace={target.namespace} lives={rows(lives, range)} samples={series} span={range} {wanted} />
  {/if}
  {#if large}<p class="more">
      Above {PODS_FOLLOWED_MAX} pods, the timeline has their numbers since this tab was opened.
    </p>{/if}
</section>

<section class="card">
  <header><h2>Revisions</h2></header>
  {#if holders.error}
    <p class="empty">{holders.error.message}</p>
  {:else}
    <table aria-label="Revisions">
      <thead>
        <tr>
          <th>Revision</th><th>Images</th><th>Cause</th><th class="number">Pods</th><th class="number">Age</th><td></td>
        </tr>
      </thead>
      <tbody>
        {#each history as revision, at (revision.holder.metadata.uid)}
          {const { metadata, status } = $derived(revision.holder)}
          <tr>
            <th scope="row">{revision.number}</th>
            <td class="mono wrap">{revision.images}</td>
            <td class="wrap muted">{revision.cause || '–'}</td>
            <td class="number">
              {number(
                status?.replicas ?? lives.filter((life) => !life.gone && life.revision === revision.number).length,
              )}
            </td>
            <td class="number muted"><Age since={metadata.creationTimestamp} /></td>
            <td class="number">
              {#if at}{@render back(revision, `Go back to ${revision.number}`)}{:else}<span class="chip">
                  Current
                </span>{/if}
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  {/if}
</section>

<Events {target} />
