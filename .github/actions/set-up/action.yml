name: Set up
description: Installs the pinned toolchain, Redis, MongoDB and the other programs that the tests need.

inputs:
  mode:
    description: The argument with which the job calls scripts/test.sh.
    default: --all

runs:
  using: composite
  steps:
    - run: rustup toolchain install --profile minimal --component clippy,rustfmt "$RUSTUP_TOOLCHAIN"
      shell: bash
    # scripts/set-up.sh uses micromamba to install MongoDB.
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    # The runner's own C compiler and Python are too old.
    - run: |
        micromamba create --yes --prefix "$RUNNER_TEMP/tools" --override-channels --channel conda-forge \
          gcc=16 "python=$(cat .python-version)"
        echo "$RUNNER_TEMP/tools/bin" >>"$GITHUB_PATH"
      shell: bash
    - run: |
        sudo env "PATH=$PATH" CARGO_HOME="$HOME/.cargo" RUSTUP_HOME="$HOME/.rustup" RUSTUP_TOOLCHAIN="$RUSTUP_TOOLCHAIN" \
          ./scripts/set-up.sh "$MODE"
        sudo chown --recursive "$USER" target
        ./scripts/mongodb.sh --has-mongod
      env:
        MODE: ${{ inputs.mode }}
      shell: bash
    # Ubuntu restricts user namespaces, which the tests of DNS and of containers need.
    - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      shell: bash
