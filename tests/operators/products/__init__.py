"""One small operator for each of nine popular products. Each uses the API as its model does.

A module has:
  DEFINITIONS         its CRDs
  VALUES              the values of the chart: permissions, webhooks, APIService
  RESOURCE            the resource that it reconciles
  reconcile(body)     its work for an object; returns the status. `finalize` is the work of a finalizer.
  mutate, validate    its webhooks
  check(namespace)    what a user does and expects
The pod sets `api` to the operator's client, and the driver to the administrator's.
"""
