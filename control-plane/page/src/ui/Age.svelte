<!-- @component Time since a moment, counting up. `since` is RFC 3339 or milliseconds since 1970. -->
<script lang="ts">
  import { duration } from '../format';
  import { clock } from './clock.svelte';

  let { since, suffix = '' }: { since?: string | number; suffix?: string } = $props();
  const moment = $derived(new Date(since || NaN));
</script>

{#if !isNaN(+moment)}
  <time class="nowrap" title={moment.toISOString()}>{duration(clock.nowMs - +moment)}{suffix}</time>
{/if}
