replicas: 4
zones: { enabled: true, racks: [zone-b, zone-a, zone-c] }
