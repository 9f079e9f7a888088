#!/bin/sh
# The compiler wrapper of `cargo xtask fuzz`. It adds libFuzzer's coverage instrumentation to the crates that
# contain parsers, so that other code neither slows the fuzzer nor distracts it.
case ${CARGO_PKG_NAME-} in
fiberlb-bgp | fiberlb-http | flashdns-core | lightningstor-sigv4 | photon-fuzz)
    exec "$@" \
        -Cpasses=sancov-module \
        -Cllvm-args=-sanitizer-coverage-level=4 \
        -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
        -Cllvm-args=-sanitizer-coverage-pc-table \
        -Cllvm-args=-sanitizer-coverage-trace-compares
    ;;
*) exec "$@" ;;
esac
