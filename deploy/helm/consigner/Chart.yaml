apiVersion: v2
name: consigner
description: A highly available remote signer for Ethereum validators
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.27.0-0"
keywords: [ethereum, validator, signer, web3signer]
annotations:
  artifacthub.io/license: Apache-2.0
