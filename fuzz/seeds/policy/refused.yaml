version: 1
hsots: &a [a]
roles: {r: {operations: [admin.*, *a]}}
