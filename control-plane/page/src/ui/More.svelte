<!-- @component A button below a table that shows only its first rows. Each click doubles them. -->
<script lang="ts">
  import { number } from '../format';

  let { total, shown = $bindable(), order = '' }: { total: number; shown: number; order?: string } = $props();
</script>

{#if total > shown}
  <p class="more">
    {number(shown)} of {number(total)}{order && `, ${order}`}
    <button class="quiet" onclick={() => (shown *= 2)}>Show more</button>
  </p>
{/if}
