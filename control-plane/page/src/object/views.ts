// The tabs that draw an object. They load as one file, which compresses better than four.

export { default as Relations } from '../relations/Relations.svelte';
export { default as Rollout } from '../rollout/Rollout.svelte';
export { default as Why } from '../why/Why.svelte';
export { default as Summary } from './Summary.svelte';
