name: Run on Debian
description: Runs a command as root in Debian 12, whose packages `cargo xtask setup` installs.

inputs:
  run:
    description: The shell command.
    required: true

runs:
  using: composite
  steps:
    - name: Free disk space for the build
      if: runner.environment == 'github-hosted'
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
    # The console's linters need a newer Node.js than Debian's.
    - uses: actions/setup-node@v5
      with:
        node-version: 26
    # Tests create namespaces and load eBPF programs. Their data in /tmp must not be on overlayfs.
    - shell: bash
      env:
        COMMAND: ${{ inputs.run }}
      run: |
        node_dir=$(dirname "$(dirname "$(command -v node)")")
        docker run --rm --init --privileged --env COMMAND --workdir /source \
          --volume "$PWD:/source" --volume "$node_dir:/opt/node:ro" --volume /tmp \
          rust:1.100-bookworm bash -ec '
            git config --global --add safe.directory "*"
            PATH=/opt/node/bin:$PATH bash -ec "$COMMAND"
          '
