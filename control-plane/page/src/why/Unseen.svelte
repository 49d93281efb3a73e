<!-- @component Tells which resources an answer leaves out for lack of permissions. -->
<script lang="ts">
  let { unseen }: { unseen: string[] } = $props();
</script>

{#if unseen.length}<p class="more">This answer leaves out what you may not list: {unseen.join(', ')}.</p>{/if}
