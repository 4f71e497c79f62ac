/**
 * True in `.ci/run all`, the run before a release. Tests then add further variants of what they check, such as each way
 * to open the same old data.
 */
export const IS_EXHAUSTIVE: boolean = process.env['TEST_EXHAUSTIVE'] === '1';
