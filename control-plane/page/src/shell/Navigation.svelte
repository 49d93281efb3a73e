<!-- @component Links to the overview and to each kind that the caller may list. -->
<script lang="ts">
  import { can } from '../api/access.svelte';
  import { discovery } from '../api/discovery.svelte';
  import { request } from '../api/http';
  import { poll } from '../api/resume';
  import { plural } from '../format';
  import { router } from '../router.svelte';
  import { listHref, OVERVIEW_HREF } from '../routes';
  import { mayList, sections, type Rule } from './sections';

  const RULES_REFRESH_MS = 60_000;

  let review = $state.raw<{ resourceRules?: Rule[]; incomplete?: boolean }>({});
  const current = $derived('kind' in router.route ? router.route.kind : '');
  const listable = $derived(
    discovery.kinds.filter(
      (kind) =>
        (review.incomplete || mayList(review.resourceRules ?? [], kind)) &&
        // A role binding can name a kind without namespaces, but grants nothing on it.
        (kind.namespaced || !/^(nodes|namespaces)$/.test(kind.id) || can('list', kind)),
    ),
  );

  $effect(() => {
    const body = { spec: { namespace: router.namespace || 'default' } };
    const path = '/apis/authorization.k8s.io/v1/selfsubjectrulesreviews';
    return poll(
      (signal) => request<{ status: typeof review }>(path, { method: 'POST', body, signal }),
      RULES_REFRESH_MS,
      ({ value }) => (review = value?.status ?? { incomplete: true }),
    );
  });
</script>

<nav aria-label="Kinds">
  <a href={OVERVIEW_HREF} aria-current={router.route.view === 'overview' && 'page'}>Overview</a>
  {#each sections(listable) as { title, kinds, open } (title)}
    <details open={open || kinds.some(({ id }) => id === current)}>
      <summary>{title}</summary>
      {#each kinds as { id, kind } (id)}
        <a href={listHref(id)} title={id} aria-current={id === current && 'page'}>{plural(kind)}</a>
      {/each}
    </details>
  {/each}
</nav>

<style>
  nav {
    padding: 4px 10px 16px;
    overflow-y: auto;
  }

  a {
    display: block;
    padding: 4px 10px;
    overflow: hidden;
    border-radius: var(--radius);
    color: var(--text);
    text-decoration: none;
    text-overflow: ellipsis;
    outline-offset: -2px;
  }

  a:hover {
    background: var(--sunken);
  }

  a[aria-current='page'] {
    background: var(--accent-tint);
    color: var(--accent);
    font-weight: 600;
  }

  summary {
    display: flex;
    align-items: center;
    justify-content: space-between;
    margin-top: 8px;
    padding: 4px 10px;
    color: var(--muted);
    font-size: var(--small);
    font-weight: 500;
  }

  summary::after {
    width: 5px;
    height: 5px;
    border: solid currentColor;
    border-width: 0 1px 1px 0;
    content: '';
    rotate: -45deg;
  }

  [open] > summary::after {
    rotate: 45deg;
  }
</style>
