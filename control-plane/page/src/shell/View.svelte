<!-- @component The view that the address names. -->
<script lang="ts">
  import { discovery } from '../api/discovery.svelte';
  import { plural } from '../format';
  import ObjectTable from '../list/ObjectTable.svelte';
  import ObjectPage from '../object/ObjectPage.svelte';
  import Overview from '../overview/Overview.svelte';
  import { router } from '../router.svelte';
  import { OVERVIEW_HREF } from '../routes';

  const route = $derived(router.route);
  const kind = $derived('kind' in route ? discovery.byId(route.kind) : undefined);
  const title = $derived(route.view === 'object' ? route.name : kind ? plural(kind.kind) : 'Overview');
  /** Changes with the view, but not with an object's tab. */
  const identity = $derived(
    JSON.stringify(route.view === 'object' ? { ...route, tab: '' } : [route, router.namespace]),
  );

  let shown = '';

  $effect(() => {
    document.title = `${title} · Trireme`;
    if (shown && shown !== identity) {
      scrollTo(0, 0);
      // The link that had the focus is gone. The keyboard continues in the new view.
      if (document.activeElement === document.body) document.querySelector('main')?.focus({ preventScroll: true });
    }
    shown = identity;
  });
</script>

{#key identity}
  {#if route.view === 'overview'}
    <Overview namespace={router.namespace} />
  {:else if route.view === 'list' && kind}
    <h1>{title}</h1>
    <ObjectTable {kind} namespace={router.namespace} filter={router.query.get('filter') ?? ''} />
  {:else if route.view === 'object' && kind}
    <ObjectPage
      target={{ kind, namespace: kind.namespaced ? route.namespace : '', name: route.name }}
      tab={route.tab}
    />
  {:else if discovery.kinds.length}
    <h1>Not found</h1>
    <p>This cluster has no such kind or view. <a href={OVERVIEW_HREF}>Go to the overview</a>.</p>
  {/if}
{/key}
