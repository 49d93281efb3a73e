<!-- @component Shows the sign-in form or the cluster, as the session says. -->
<script lang="ts">
  import { connection } from './api/connection.svelte';
  import { messageOf } from './api/http';
  import type { Session } from './api/protocol';
  import { loadSession } from './api/session';
  import { prefetchView } from './shell/prefetch';
  import Shell from './shell/Shell.svelte';
  import Lazy from './ui/Lazy.svelte';

  let session = $state.raw<Session>();
  let error = $state('');

  loadSession(prefetchView).then(
    (loaded) => (session = loaded),
    async (thrown) => {
      error = messageOf(thrown);
      // A refused code flow leaves the issuers to try again.
      session = await loadSession().catch(() => ({ issuers: [] }));
    },
  );

  // A new document forgets all that the last user has seen. The check prevents a loop of reloads.
  let check: Promise<void> | undefined;
  connection.unauthorized = () => {
    check ??= loadSession()
      .catch(() => undefined)
      .then((now) => (now?.user ? (check = undefined) : location.reload()));
  };

  const loadSignIn = () => import('./shell/SignIn.svelte');
</script>

{#if session?.user}
  <Shell user={session.user} />
{:else if session}
  <Lazy load={loadSignIn} props={{ issuers: session.issuers, error, done: (now: Session) => (session = now) }} />
{/if}
