<!-- @component The mark and name of the product. -->
<script lang="ts">
  const ICON = `${import.meta.env.BASE_URL}icon.svg`;
</script>

<span><img src={ICON} alt="" width="24" height="24" />Trireme</span>

<style>
  span {
    display: flex;
    align-items: center;
    gap: 9px;
    color: var(--text);
    font-size: 0.9375rem;
    font-weight: 600;
    letter-spacing: -0.01em;
  }
</style>
