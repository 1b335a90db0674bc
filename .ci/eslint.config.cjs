// CommonJS, so that NODE_PATH can name the place where .ci/components has installed ESLint.
module.exports = [require("@eslint/js").configs.recommended];
