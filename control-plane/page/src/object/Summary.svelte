<!-- @component The first tab of an object: its main fields, conditions, containers, pods and events. -->
<script lang="ts">
  import { can } from '../api/access.svelte';
  import { discovery } from '../api/discovery.svelte';
  import { fieldEquals, PODS, selectorText } from '../api/objects';
  import ObjectTable from '../list/ObjectTable.svelte';
  import { statusTone } from '../list/rows';
  import { objectHref } from '../routes';
  import Age from '../ui/Age.svelte';
  import Mark from '../ui/Mark.svelte';
  import Cause from '../why/Cause.svelte';
  import Events from './Events.svelte';
  import { containers, facts } from './facts';
  import { conditions, conditionTone, health } from './health';
  import { selectsPods, type TabProps } from './tabs';

  const VALUE_CHARACTERS_MAX = 120;

  let { target, object }: TabProps = $props();
  const { metadata } = $derived(object);
  const id = $derived(target.kind.id);
  const tone = $derived(health(id, object)?.tone ?? 'idle');
  const rows = $derived(containers(id, object));
  const shortened = (text: string) =>
    text.length > VALUE_CHARACTERS_MAX ? `${text.slice(0, VALUE_CHARACTERS_MAX)}…` : text;
</script>

{#snippet chips(label: string, map: Record<string, string> = {})}
  {#if Object.keys(map).length}
    <dt>{label}</dt>
    <dd class="row chips">
      {#each Object.entries(map) as [key, value]}<span class="chip">{key}={shortened(value)}</span>{/each}
    </dd>
  {/if}
{/snippet}

{#if tone !== 'good' && tone !== 'idle'}<Cause {target} {tone} />{/if}

<div class="pair">
  <section class="card">
    <header><h2>Details</h2></header>
    <dl class="facts body">
      {#each metadata.ownerReferences ?? [] as owner}
        {const kind = $derived(discovery.byName(owner.kind, owner.apiVersion))}
        <dt>{owner.kind}</dt>
        <dd>
          <a href={kind && objectHref(kind.id, kind.namespaced ? target.namespace : '', owner.name)}>{owner.name}</a>
        </dd>
      {/each}
      {#each facts(id, object) as { label, text, href }}
        <dt>{label}</dt>
        <dd>
          {#if href}<a {href}>{text}</a>{:else}{shortened(text)}{/if}
        </dd>
      {/each}
      <dt>Created</dt>
      <dd><Age since={metadata.creationTimestamp} suffix=" ago" /></dd>
      {@render chips('Labels', metadata.labels)}
      <!-- The last applied configuration of a Secret contains its values. -->
      {@render chips(
        'Annotations',
        Object.fromEntries(Object.entries(metadata.annotations ?? {}).filter(([key]) => !key.includes('last-applied'))),
      )}
    </dl>
  </section>

  {#if conditions(object).length}
    <section class="card">
      <header><h2>Conditions</h2></header>
      <table aria-label="Conditions">
        <thead><tr><th>Type</th><th>Status</th><th>Reason</th><th class="number">Since</th></tr></thead>
        <tbody>
          {#each conditions(object) as each}
            <tr>
              <th scope="row">{each.type}</th>
              <td><Mark tone={conditionTone(each)} text={each.status} /></td>
              <td class="wrap muted">{each.message ?? each.reason}</td>
              <td class="number muted"><Age since={each.lastTransitionTime} /></td>
            </tr>
          {/each}
        </tbody>
      </table>
    </section>
  {/if}
</div>

{#if rows.length}
  <section class="card">
    <header><h2>Containers</h2></header>
    <table aria-label="Containers">
      <thead>
        <tr>
          <th>Name</th>
          {#if id === 'pods'}<th>State</th><th>Restarts</th>{/if}
          <th>Image</th><th>Requests</th><th>Limits</th>
        </tr>
      </thead>
      <tbody>
        {#each rows as { name, state, ready, restarts, image, requests, limits }}
          <tr>
            <th scope="row">{name}</th>
            {#if id === 'pods'}
              {const text = $derived(state === 'Running' && !ready ? 'Running, not ready' : (state ?? 'Not started'))}
              <td><Mark tone={statusTone(text)} {text} /></td>
              <td>{restarts ?? 0}</td>
            {/if}
            <td class="mono wrap">{image}</td><td>{requests}</td><td>{limits}</td>
          </tr>
        {/each}
      </tbody>
    </table>
  </section>
{/if}

{#if (id === 'nodes' || selectsPods(target, object)) && can('list', PODS, { namespace: target.namespace })}
  <ObjectTable
    title="Pods"
    kind={discovery.byId('pods')!}
    namespace={target.namespace}
    labelSelector={selectorText(object.spec?.selector)}
    fieldSelector={id === 'nodes' ? fieldEquals('spec.nodeName', target.name) : undefined}
  />
{/if}

<Events {target} />

<style>
  .chips {
    gap: 4px;
  }
</style>
