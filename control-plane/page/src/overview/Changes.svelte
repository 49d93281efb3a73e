<!-- @component The objects that changed in the last hour. Each links to its history. -->
<script lang="ts">
  import type { RecentChange } from '../api/protocol';
  import { refHref } from '../routes';
  import Age from '../ui/Age.svelte';
  import More from '../ui/More.svelte';

  let { changes }: { changes: RecentChange[] } = $props();
  let shown = $state(6);
</script>

<section class="card">
  <header><h2>Changes in the last hour</h2></header>
  {#if changes.length}
    <table aria-label="Changes in the last hour">
      <thead><tr><th>Object</th><th>Kind</th><th>Namespace</th><th>Change</th><th class="number">When</th></tr></thead>
      <tbody>
        {#each changes.slice(0, shown) as change}
          <tr>
            <th scope="row" class="clip"><a href={refHref(change, 'history')}>{change.name}</a></th>
            <td class="muted nowrap">{change.kind}</td><td class="muted nowrap">{change.namespace}</td>
            <td class="nowrap">{change.action}</td>
            <td class="number muted"><Age since={change.at * 1000} suffix=" ago" /></td>
          </tr>
        {/each}
      </tbody>
    </table>
    <More total={changes.length} bind:shown />
  {:else}
    <p class="empty">No changes.</p>
  {/if}
</section>
