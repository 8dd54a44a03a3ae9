//! Arithmetic modulo CRC-32C's polynomial. As in a checksum, the bits are reversed: the highest one
//! stands for 1, the next for x.
//!
//! A checksum that is multiplied by xⁿ has moved past n bits. So the checksums of pieces can be
//! joined without their bytes.

/// CRC-32C's polynomial without its highest term (RFC 3720, 12.1).
const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;
/// The polynomial x.
pub(super) const X: u32 = ONE >> 1;

/// The product of two polynomials.
pub(super) const fn multiply(mut one: u32, mut other: u32) -> u32 {
    let mut product = 0;
    while one != 0 {
        product ^= other * (one >> 31);
        other = (other >> 1) ^ (POLYNOMIAL * (other & 1));
        one <<= 1;
    }
    product
}

/// `base` to the power of `exponent`.
pub(super) const fn power(mut base: u32, mut exponent: u64) -> u32 {
    let mut product = ONE;
    while exponent > 0 {
        if exponent & 1 == 1 {
            product = multiply(product, base);
        }
        base = multiply(base, base);
        exponent >>= 1;
    }
    product
}

/// The factor that moves a checksum past this many bytes.
pub(super) const fn past_bytes(bytes: u64) -> u32 {
    power(const { power(X, 8) }, bytes)
}
