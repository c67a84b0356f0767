zones: { enabled: true }
