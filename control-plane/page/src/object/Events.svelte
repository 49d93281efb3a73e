<!-- @component The newest events about an object. Shows nothing to a caller who may not list events. -->
<script lang="ts">
  import type { ApiObject, Target } from '../api/objects';
  import { poll } from '../api/resume';
  import Age from '../ui/Age.svelte';
  import Mark from '../ui/Mark.svelte';
  import { eventTimeMs, readEvents } from './events';

  const REFRESH_MS = 5000;
  const EVENTS_MAX = 12;

  let { target }: { target: Target } = $props();
  let events = $state.raw<ApiObject[]>();

  $effect(() =>
    poll(
      (signal) => readEvents(target, signal),
      REFRESH_MS,
      ({ value }) => (events = value),
    ),
  );
</script>

{#if events?.length}
  <section class="card">
    <header><h2>Events</h2></header>
    <table aria-label="Events">
      <thead>
        <tr><th>Reason</th><th>Message</th><th class="number">Times</th><th class="number">Last seen</th></tr>
      </thead>
      <tbody>
        {#each events.slice(0, EVENTS_MAX) as event (event.metadata.uid)}
          <tr>
            <td><Mark tone={event.type === 'Warning' ? 'warn' : 'idle'} text={event.reason} /></td>
            <td class="wrap">{event.message}</td>
            <td class="number">{event.series?.count ?? event.count ?? 1}</td>
            <td class="number muted"><Age since={eventTimeMs(event)} suffix=" ago" /></td>
          </tr>
        {/each}
      </tbody>
    </table>
  </section>
{/if}
