// A small application with all kinds of relations, for the specs of the pictures.

import { apply, trireme } from './cluster';
import { deployment, hollow, namespace } from './load';

export const SHOP = 'shop';
export const CHECKOUT_PODS = 12;

export const object = (apiVersion: string, kind: string, name: string, fields = {}, namespace = SHOP) => ({
  apiVersion,
  kind,
  metadata: { namespace, name },
  ...fields,
});

const selecting = (app: string) => ({ matchLabels: { app } });
const service = (app: string) =>
  object('v1', 'Service', app, { spec: { selector: { app }, ports: [{ port: 80, targetPort: 'http' }] } });

function checkout() {
  const spec = hollow('shop/checkout:1.4', { cpu: '250m', memory: '512Mi' });
  const envFrom = [{ configMapRef: { name: 'settings' } }, { secretRef: { name: 'payment-keys' } }];
  Object.assign(spec.containers[0], { envFrom });
  return deployment(SHOP, 'checkout', CHECKOUT_PODS, spec);
}

/** Applies the application. `search` fits on no node, a policy isolates `stock`, and `checkout` has lost its Secret. */
export async function openShop() {
  const backend = { service: { name: 'checkout', port: { number: 80 } } };
  await apply([
    namespace(SHOP),
    object('v1', 'ConfigMap', 'settings', { data: { currency: 'EUR' } }),
    object('v1', 'Secret', 'payment-keys'),
    checkout(),
    service('checkout'),
    object('networking.k8s.io/v1', 'Ingress', 'storefront', { spec: { defaultBackend: backend } }),
    object('policy/v1', 'PodDisruptionBudget', 'checkout', {
      spec: { maxUnavailable: 1, selector: selecting('checkout') },
    }),
    object('networking.k8s.io/v1', 'NetworkPolicy', 'open-checkout', {
      spec: { podSelector: selecting('checkout'), ingress: [{}] },
    }),
    deployment(SHOP, 'stock', 2, hollow('shop/stock:2.0')),
    service('stock'),
    object('networking.k8s.io/v1', 'NetworkPolicy', 'isolate-stock', { spec: { podSelector: selecting('stock') } }),
    deployment(SHOP, 'search', 3, hollow('shop/search:8.1', { cpu: '100m', memory: '24Gi' })),
  ]);
  for (const name of ['checkout', 'stock']) await trireme(`rollout status deployment/${name} -n ${SHOP}`);
  await trireme(`delete secret payment-keys -n ${SHOP}`);
}

export async function podNames(namespace: string, app: string): Promise<string[]> {
  return (await trireme(`get pods -n ${namespace} -l app=${app} -o name`)).match(/(?<=pod\/).+/g) ?? [];
}
