export { checkPath, pathProblem } from 'zlayer-consensus/toolkit';
