apiVersion: v2
name: mtm
description: Synchronous multimaster for stock PostgreSQL
version: 0.2.0
kubeVersion: ">=1.27.0-0" # from this version on, the pods of a StatefulSet can be numbered from 1
