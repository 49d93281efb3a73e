# The chart of all nine operators. The driver adds a product's values and CRDs.
apiVersion: v2
name: operator
version: 1.0.0
