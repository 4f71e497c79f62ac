version: 2
updates:
  - package-ecosystem: npm
    directories: [/, /site]
    schedule:
      interval: monthly
    # Leaves time for a broken or malicious release to be withdrawn.
    cooldown:
      default-days: 7
    # Each major update has a pull request of its own.
    groups:
      production:
        dependency-type: production
        update-types: [minor, patch]
      development:
        dependency-type: development
        update-types: [minor, patch]
    ignore:
      # Our own packages are workspaces, and are on no registry.
      - dependency-name: zlayer-*
      # Its major version follows the line of Node.js that we support.
      - dependency-name: '@types/node'
        update-types: ['version-update:semver-major']
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ['*']
