/** Compares health reasons with codes that the compiler checks against the library's table. */
import type { HealthCode } from 'zlayer-consensus/operations';

/** Returns a test for a reason with one of the codes. The reason itself may have any code, such as one of a newer release. */
export function hasCode(...codes: readonly HealthCode[]): (reason: { readonly code: string }) => boolean {
  return (reason) => codes.some((code) => code === reason.code);
}
