<!-- @component The finalizers and dependents between a request to delete and the removal. -->
<script lang="ts">
  import type { Why } from '../api/protocol';
  import { count, duration } from '../format';
  import { refHref } from '../routes';
  import { clock } from '../ui/clock.svelte';
  import Mark from '../ui/Mark.svelte';
  import { HEALTH_TONES } from '../ui/tone';
  import Chain, { type Step } from './Chain.svelte';

  let { deletion }: { deletion: NonNullable<Why['deletion']> } = $props();
  const { since, finalizers, dependents } = $derived(deletion);
  const elapsedMs = $derived(clock.nowMs - since * 1000);
  const steps: Step[] = $derived([
    {
      title: 'Deletion requested',
      // The deletion time of a pod is the end of its grace period.
      text: elapsedMs < 0 ? `Due in ${duration(-elapsedMs)}` : `${duration(elapsedMs)} ago`,
      tone: 'good',
    },
    ...(dependents.length
      ? [{ title: 'Dependents', text: `${count(dependents.length, 'object')} left`, tone: 'busy' } as const]
      : []),
    ...finalizers.map((text) => ({ title: 'Held by finalizer', text, tone: 'warn' }) as const),
    { title: 'Removed', text: 'Not yet', tone: 'idle' },
  ]);
</script>

<section class="card">
  <header><h2>Held deletion</h2></header>
  <Chain label="Steps of the deletion" {steps} />
  <table aria-label="Held deletion">
    <thead><tr><th>Waits for</th><th>Kind</th><th>State</th></tr></thead>
    <tbody>
      {#each finalizers as name}
        <tr>
          <th scope="row" class="wrap">{name}</th><td>Finalizer</td><td><Mark tone="warn" text="Not removed" /></td>
        </tr>
      {/each}
      {#each dependents as object}
        <tr>
          <th scope="row" class="wrap"><a href={refHref(object, 'why')}>{object.name}</a></th>
          <td>{object.kind}</td>
          <td><Mark tone={HEALTH_TONES[object.health]} text={object.status || 'Exists'} /></td>
        </tr>
      {:else}
        {#if !finalizers.length}<tr><td colspan="3" class="muted">No finalizer and no dependent</td></tr>{/if}
      {/each}
    </tbody>
  </table>
</section>
