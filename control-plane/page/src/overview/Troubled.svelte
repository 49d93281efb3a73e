<!-- @component Pods that do not run as they should. Each links to the answer why. -->
<script lang="ts">
  import type { Troubled } from '../api/protocol';
  import { number } from '../format';
  import { refHref } from '../routes';
  import Age from '../ui/Age.svelte';
  import Mark from '../ui/Mark.svelte';
  import More from '../ui/More.svelte';
  import { HEALTH_TONES } from '../ui/tone';

  let { pods }: { pods: Troubled[] } = $props();
  let shown = $state(5);
</script>

<section class="card">
  <header><h2>Needs attention</h2></header>
  <table aria-label="Needs attention">
    <thead>
      <tr><th>Pod</th><th>Namespace</th><th>State</th><th>Cause</th><th class="number">Age</th><td></td></tr>
    </thead>
    <tbody>
      {#each pods.slice(0, shown) as pod (pod.id)}
        <tr>
          <th scope="row" class="nowrap">
            <a href={refHref(pod, 'why')}>{pod.name}</a>
            {#if pod.count > 1}<span class="chip muted">+{number(pod.count - 1)} alike</span>{/if}
          </th>
          <td class="muted nowrap">{pod.namespace}</td>
          <td><Mark tone={HEALTH_TONES[pod.health]} text={pod.status} /></td>
          <td class="clip" title={pod.cause}>{pod.cause}</td>
          <td class="number muted"><Age since={pod.createdAt * 1000} /></td>
          <td class="number"><a href={refHref(pod, 'why')} aria-label="Why? {pod.name}">Why?</a></td>
        </tr>
      {/each}
    </tbody>
  </table>
  <More total={pods.length} bind:shown />
</section>
