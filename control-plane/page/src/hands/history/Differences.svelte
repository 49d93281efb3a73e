<!-- @component Fields with their old and new values. Maps, lists and long texts are compared line by line. -->
<script lang="ts">
  import Diff from '../Diff.svelte';
  import type { Difference } from './changes';

  let { differences }: { differences: Difference[] } = $props();

  function text(value: unknown): string {
    return typeof value === 'string' ? value || '""' : (JSON.stringify(value, null, 2) ?? '');
  }
</script>

<ul class="mono">
  {#each differences as difference}
    {const [before, after] = $derived([text(difference.before), text(difference.after)])}
    <li class="wrap">
      <span class="muted">{difference.path}</span>
      {#if (before + after).includes('\n')}
        <Diff {before} {after} />
      {:else}
        {#if before}<del class="bad">{before}</del>{:else}<i>none</i>{/if}
        →
        {#if after}<ins class="good">{after}</ins>{:else}<i>none</i>{/if}
      {/if}
    </li>
  {/each}
</ul>

<style>
  ul {
    display: grid;
    gap: 4px;
    padding: 0;
    list-style: none;
  }

  del,
  ins {
    padding: 1px 4px;
    border-radius: 3px;
    background: var(--tint);
    text-decoration: none;
  }
</style>
