<!-- @component A name on one line. A long one loses its middle, because generated names differ at the end. -->
<script lang="ts">
  const END_CHARACTERS = 6;

  let { name }: { name: string } = $props();
</script>

<span class="unseen">{name}</span>
<span class="name" aria-hidden="true"><span>{name.slice(0, -END_CHARACTERS)}</span>{name.slice(-END_CHARACTERS)}</span>

<style>
  .name {
    display: flex;
    min-width: 0;
    white-space: pre;
  }

  .name span {
    overflow: hidden;
    text-overflow: ellipsis;
  }
</style>
