apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sites.example.trireme.io
spec:
  group: example.trireme.io
  scope: Namespaced
  names: {kind: Site, plural: sites}
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
        scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.ready}
      additionalPrinterColumns:
        - {name: Replicas, type: integer, jsonPath: .spec.replicas}
        - {name: Ready, type: integer, jsonPath: .status.ready}
        - {name: URL, type: string, jsonPath: .status.url}
      schema:
        openAPIV3Schema:
          type: object
          description: A web server with an address.
          required: [spec]
          properties:
            spec:
              type: object
              required: [image]
              x-kubernetes-validations:
                - rule: "!self.image.endsWith(':latest')"
                  message: name a version of the image
              properties:
                image: {type: string, description: Image that serves HTTP on port 8080.}
                replicas: {type: integer, minimum: 0, default: 1, description: Number of pods.}
            status:
              type: object
              properties:
                ready: {type: integer, description: Number of ready pods.}
                url: {type: string, description: Address within the cluster.}
