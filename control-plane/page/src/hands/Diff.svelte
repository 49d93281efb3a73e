<!-- @component The lines in which two texts differ. Signs tell removed from added lines without colour. -->
<script lang="ts">
  import { unified } from './lines';

  let { before, after }: { before: string; after: string } = $props();
</script>

<div class="diff mono">
  {#each unified(before, after) as { sign, text }}
    <div class={{ good: sign === '+', bad: sign === '-' }}><b>{sign}</b><span>{text}</span></div>
  {/each}
</div>

<style>
  .diff {
    padding: 4px 0;
    border: 1px solid var(--line);
    border-radius: var(--radius);
    --tint: transparent;
    --tone: var(--muted);
  }

  .diff div {
    display: grid;
    grid-template-columns: 3ch minmax(0, 1fr);
    background: var(--tint);
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }

  b {
    color: var(--tone);
    text-align: center;
    user-select: none;
  }
</style>
