<!-- @component Signs in with a token or at an OpenID Connect issuer. -->
<script lang="ts">
  import { messageOf } from '../api/http';
  import type { Session } from '../api/protocol';
  import { isLocal, signInWithIssuer, signInWithToken } from '../api/session';
  import Notice from '../ui/Notice.svelte';
  import Brand from './Brand.svelte';

  let { issuers, error, done }: { issuers: string[]; error: string; done: (session: Session) => void } = $props();
  let token = $state('');
  const failed = (thrown: unknown) => (error = messageOf(thrown));

  function submit(event: Event) {
    event.preventDefault();
    signInWithToken(token).then(done, failed);
  }
</script>

<main class="stack">
  <Brand />
  <form class="card body stack" onsubmit={submit}>
    <h1>Sign in</h1>
    {#if error}<Notice>{error}</Notice>{/if}
    {#if isLocal()}
      <p>Each address of <code>trireme ui</code> signs in once. It prints a new one in its terminal.</p>
    {:else}
      {#each issuers as issuer}
        <button type="button" onclick={() => signInWithIssuer(issuer).catch(failed)}>
          Continue with {new URL(issuer).host}
        </button>
      {/each}
      <label>Token <input type="password" autocomplete="off" required bind:value={token} /></label>
      <button class="primary">Sign in</button>
      <p class="muted">
        <code>trireme create token ACCOUNT</code> prints the token of a service account.
        <code>trireme ui</code> opens this page with the rights of your kubeconfig.
      </p>
    {/if}
  </form>
</main>

<style>
  main {
    width: min(24rem, 92vw);
    margin: 16vh auto 0;
  }

  form {
    padding: 24px;
  }

  label {
    display: grid;
    gap: 4px;
    font-weight: 500;
  }

  input,
  button {
    min-height: 34px;
  }

  code {
    color: var(--text);
  }
</style>
