<!-- @component A message in a tinted box. Screen readers announce it. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import Mark from './Mark.svelte';
  import type { Tone } from './tone';

  let { tone = 'bad', children }: { tone?: Tone; children: Snippet } = $props();
</script>

<div class="notice {tone}" role={tone === 'bad' ? 'alert' : 'status'}>
  <Mark {tone} />
  <div class="wrap">{@render children()}</div>
</div>

<style>
  .notice {
    display: grid;
    grid-template-columns: auto minmax(0, 1fr);
    gap: 4px;
    padding: 10px 14px;
    border: 1px solid color-mix(in srgb, var(--tone) 30%, transparent);
    border-radius: 8px;
    background: var(--tint);
  }
</style>
