apiVersion: v2
name: site-operator
description: Gives each Site a Deployment and a Service
version: 1.0.0
