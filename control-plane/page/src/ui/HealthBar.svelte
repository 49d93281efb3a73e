<!-- @component Shares of healthy and other objects as a bar. The caller tells the numbers in text. -->
<script lang="ts">
  import type { Health, HealthCounts } from '../api/protocol';
  import { HEALTH_TONES } from './tone';

  let { counts }: { counts: HealthCounts } = $props();
</script>

<span class="bar">
  {#each Object.entries(HEALTH_TONES) as [health, tone]}
    {#if counts[health as Health]}<i class={tone} style:flex-grow={counts[health as Health]}></i>{/if}
  {/each}
</span>

<style>
  .bar {
    display: flex;
    gap: 2px;
    height: 4px;
    margin-top: 4px;
  }

  i {
    min-width: 4px;
    border-radius: 2px;
    background: var(--tone);
  }

  .idle {
    background: var(--line-strong);
  }
</style>
